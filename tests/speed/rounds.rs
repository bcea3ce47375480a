//! Runs the same work on each peer in turn, for several rounds, so that noise affects all peers alike.

use anyhow::Result;

use crate::cost::Cost;
use crate::peers::Peer;
use crate::say;

/// The measurements of several peers. The first peer is our broker.
pub(crate) struct Rounds {
    pub names: Vec<&'static str>,
    /// One row per round, one column per peer.
    pub figures: Vec<Vec<f64>>,
}

impl Rounds {
    /// Runs one round to warm up the JVM, then `rounds` measured ones. Every second round runs in reverse, because a
    /// peer may pay for the pages that the one before it has written.
    pub(crate) fn run(
        peers: &[Peer],
        rounds: usize,
        mut measure: impl FnMut(&Peer) -> Result<f64>,
    ) -> Result<Self> {
        let mut figures = Vec::new();
        for round in 0..=rounds {
            let mut row = vec![f64::NAN; peers.len()];
            let mut turns = Vec::from_iter(peers.iter().zip(&mut row));
            if round % 2 == 1 {
                turns.reverse();
            }
            for (peer, figure) in turns {
                *figure = measure(peer)?;
            }
            figures.push(row);
        }
        figures.remove(0);
        let names = peers.iter().map(|peer| peer.name).collect();
        Ok(Self { names, figures })
    }

    /// Takes one figure from each cost. `costs` has one row per round and one column per peer.
    pub(crate) fn of(
        names: &[&'static str],
        costs: &[Vec<Cost>],
        figure: impl Fn(&Cost) -> f64,
    ) -> Self {
        let rows = costs.iter().map(|row| row.iter().map(&figure).collect());
        Self {
            names: names.to_vec(),
            figures: rows.collect(),
        }
    }

    /// Prints each peer's median, and our broker's ratio to it, computed per round.
    pub(crate) fn print(&self, name: &str, unit: &str) -> Result<()> {
        for (column, peer) in self.names.iter().enumerate() {
            let of = |round: &Vec<f64>| round.get(column).copied().unwrap_or(f64::NAN);
            let median = Summary::of(self.figures.iter().map(of)).median;
            let figure = format!("{name:<24} {peer:<14} {:>9} {unit}", short(median));
            if column == 0 {
                say(&figure)?;
                continue;
            }
            let ours = |round: &Vec<f64>| round.first().copied().unwrap_or(f64::NAN) / of(round);
            let Summary {
                least,
                median,
                most,
            } = Summary::of(self.figures.iter().map(ours));
            say(&format!(
                "{figure}; logferry has {median:.2} of it ({least:.2} to {most:.2})"
            ))?;
        }
        Ok(())
    }
}

pub(crate) struct Summary {
    pub least: f64,
    pub median: f64,
    pub most: f64,
}

impl Summary {
    pub(crate) fn of(figures: impl Iterator<Item = f64>) -> Self {
        let mut sorted: Vec<f64> = figures.collect();
        sorted.sort_by(f64::total_cmp);
        let at = |index: usize| sorted.get(index).copied().unwrap_or(f64::NAN);
        Self {
            least: at(0),
            median: at(sorted.len() / 2),
            most: at(sorted.len().saturating_sub(1)),
        }
    }
}

/// Three digits or so: `6.85 M`, `98.2 k`, `0.31`.
pub(crate) fn short(figure: f64) -> String {
    match figure {
        1e6.. => format!("{:.2} M", figure / 1e6),
        1e3.. => format!("{:.1} k", figure / 1e3),
        _ => format!("{figure:.2}"),
    }
}
