//! A private network in which packets between brokers, or to ZooKeeper, can be dropped. It needs root.
//!
//! ```text
//! hub: the test, ZooKeeper at 10.77.0.1 ─┬─ 10.77.1.1 ══ 10.77.1.2  broker 1
//!                                        ├─ 10.77.2.1 ══ 10.77.2.2  broker 2
//!                                        └─ 10.77.3.1 ══ 10.77.3.2  broker 3
//! ```
//! The hub and each broker have a network namespace, and none is connected to the machine's network. A cut is a
//! routing rule in the hub that drops packets silently. Clients are never cut off, so they reach deposed leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use anyhow::{Context, Result, anyhow, ensure};
use test_support::{Process, Scratch};

use crate::brokers::Host;
use crate::tasks::locked;
use crate::{BROKERS, PATIENCE};

/// The address at which the brokers reach servers in the hub.
pub(crate) const HUB: &str = "10.77.0.1";

const PORT: u16 = 9092;

/// The rule for local addresses moves behind the cuts, so that these also apply to ZooKeeper.
const SET_UP_HUB: &str = "
ip link set lo up
ip address add $1/32 dev lo
ip rule add pref 100 lookup local
ip rule del pref 0
echo 1 > /proc/sys/net/ipv4/ip_forward
echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter
";

/// Connects the namespace of process `$2` as number `$1`.
const CONNECT: &str = r#"
ip link add name "to$1" type veth peer name eth0 netns "$2"
ip address add "10.77.$1.1/24" dev "to$1"
ip link set "to$1" up
nsenter --net="/proc/$2/ns/net" sh -ec "
  ip link set lo up
  ip address add 10.77.$1.2/24 dev eth0
  ip link set eth0 up
  ip route add default via 10.77.$1.1"
"#;

/// One end of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// A broker, counted from 0.
    Broker(usize),
    /// All nodes of the ensemble.
    ZooKeeper,
}

/// The packets that a cut drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    /// All from the first end to the second.
    Packets(End, End),
    /// Those on connections that the first broker opens to the second. The second still reaches the first.
    Calls(usize, usize),
}

/// The network. It belongs to the thread that [`isolated`] starts.
#[derive(Debug)]
pub(crate) struct Network {
    /// Idle processes, each of which keeps a broker's namespace alive.
    holders: Vec<Process>,
    /// The selectors of the present cuts, by the number of their rule.
    rules: Mutex<BTreeMap<u32, String>>,
    _folder: Scratch,
}

/// Runs `work` on a thread inside a new hub. The threads and processes that it starts are there, too.
pub(crate) fn isolated<T: Send>(work: impl FnOnce(&Network) -> Result<T> + Send) -> Result<T> {
    let ended = std::thread::scope(|scope| scope.spawn(|| work(&Network::enter()?)).join());
    ended.map_err(|_| anyhow!("the test has panicked"))?
}

impl Network {
    fn enter() -> Result<Self> {
        #[expect(unsafe_code, reason = "no library offers it in safe code")]
        // SAFETY: The call takes no pointer, and this flag changes only the calling thread's network.
        let code = unsafe { libc::unshare(libc::CLONE_NEWNET) };
        ensure!(
            code == 0,
            "cannot create a network namespace, which takes root and a container that allows it: {}",
            std::io::Error::last_os_error()
        );
        shell(SET_UP_HUB, &[HUB])?;
        let hub = fs::read_link("/proc/thread-self/ns/net")?;
        let folder = Scratch::new("logferry-network-")?;
        let mut holders = Vec::new();
        for number in 1..=BROKERS {
            let mut command = Command::new("unshare");
            command.args(["--net", "sleep", "infinity"]);
            let holder = Process::start("namespace", &command, &folder.path().join("log"))?;
            let link = format!("/proc/{}/ns/net", holder.pid());
            holder.wait_ready(PATIENCE, |_| Ok(fs::read_link(&link)? != hub))?;
            shell(CONNECT, &[&number.to_string(), &holder.pid().to_string()])?;
            holders.push(holder);
        }
        Ok(Self {
            holders,
            rules: Mutex::default(),
            _folder: folder,
        })
    }

    /// Returns the brokers' places.
    pub(crate) fn hosts(&self) -> Vec<Host> {
        let host = |(index, holder): (usize, &Process)| Host {
            address: format!("{}:{PORT}", End::Broker(index).address()),
            enter: vec![
                "nsenter".to_owned(),
                format!("--net=/proc/{}/ns/net", holder.pid()),
            ],
        };
        self.holders.iter().enumerate().map(host).collect()
    }

    /// Makes these the only cuts.
    pub(crate) fn set(&self, cuts: &[Cut]) -> Result<()> {
        let wanted: BTreeSet<String> = cuts.iter().map(|cut| cut.selector()).collect();
        let mut rules = locked(&self.rules);
        // The kernel deletes the first rule that matches what is named, so each rule has its own number.
        let mut script = String::new();
        rules.retain(|number, rule| {
            if !wanted.contains(rule) {
                script.push_str(&format!("ip rule del pref {number}\n"));
            }
            wanted.contains(rule)
        });
        for rule in wanted {
            if !rules.values().any(|old| *old == rule) {
                let free = (1..100).find(|number| !rules.contains_key(number));
                let number = free.context("too many cuts")?;
                script.push_str(&format!("ip rule add pref {number} {rule} blackhole\n"));
                rules.insert(number, rule);
            }
        }
        shell(&script, &[])
    }
}

impl End {
    fn address(self) -> String {
        match self {
            Self::Broker(index) => format!("10.77.{}.2", index + 1),
            Self::ZooKeeper => HUB.to_owned(),
        }
    }
}

impl Cut {
    fn selector(self) -> String {
        match self {
            Self::Packets(from, to) => format!("from {} to {}", from.address(), to.address()),
            Self::Calls(from, to) => {
                let packets = Self::Packets(End::Broker(from), End::Broker(to));
                format!("{} ipproto 6 dport {PORT}", packets.selector())
            }
        }
    }
}

fn shell(script: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new("sh")
        .args(["-ec", script, "sh"])
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .context("cannot run sh")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{script}\n{said}");
    Ok(())
}

#[test]
fn a_cut_drops_the_packets_that_it_names_and_no_others() -> Result<()> {
    isolated(|network| {
        let hosts = network.hosts();
        // Nobody listens, so a refusal shows that packets pass in both directions.
        let reaches = |from: usize, to: End| -> Result<bool> {
            let output = Command::new("env")
                .args(&hosts[from].enter)
                .args(["env", "LC_ALL=C", "timeout", "2", "bash", "-c"])
                .arg(format!(": </dev/tcp/{}/{PORT}", to.address()))
                .output()?;
            Ok(String::from_utf8_lossy(&output.stderr).contains("refused"))
        };
        let paths = [
            (0, End::Broker(1)),
            (1, End::Broker(0)),
            (2, End::ZooKeeper),
            (1, End::ZooKeeper),
        ];
        let open = || -> Result<Vec<bool>> {
            std::thread::scope(|scope| {
                let tries = paths.map(|(from, to)| scope.spawn(move || reaches(from, to)));
                let ended = tries.into_iter().map(|it| it.join());
                ended.map(|it| it.map_err(|_| anyhow!("panic"))?).collect()
            })
        };
        network.set(&[
            Cut::Calls(0, 1),
            Cut::Packets(End::Broker(2), End::ZooKeeper),
        ])?;
        assert_eq!(open()?, [false, true, false, true]);
        network.set(&[Cut::Packets(End::ZooKeeper, End::Broker(1))])?;
        assert_eq!(open()?, [true, true, true, false]);
        Ok(())
    })
}
