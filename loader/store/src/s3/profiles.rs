//! The files `~/.aws/config` and `~/.aws/credentials`.

use broker_common::saved_text::without_bom;
use configparser::ini::Ini;

use super::settings::SettingSources;

pub(super) struct Profiles {
    config: Ini,
    credentials: Ini,
}

impl Profiles {
    pub(super) fn read(sources: &SettingSources<'_>) -> Result<Self, String> {
        let read = |variable, name| {
            let mut sections = Ini::new_cs();
            sections.set_multiline(true);
            sections.set_inline_comment_symbols(Some(&[]));
            let path = sources
                .variable(variable)
                .or_else(|| Some(format!("{}/.aws/{name}", sources.variable("HOME")?)))
                .unwrap_or_default();
            let text = match std::fs::read_to_string(&path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
                read => read.map_err(|error| format!("cannot read {path}: {error}"))?,
            };
            sections
                .read(without_bom(&text).to_owned())
                .map_err(|why| format!("cannot read {path}: {why}"))?;
            Ok::<_, String>(sections)
        };
        Ok(Self {
            config: read("AWS_CONFIG_FILE", "config")?,
            credentials: read("AWS_SHARED_CREDENTIALS_FILE", "credentials")?,
        })
    }

    /// Returns the places of a profile's keys, the strongest first.
    fn sections(&self, profile: &str) -> impl Iterator<Item = (&Ini, String)> {
        let default = (profile == "default").then(|| (&self.config, profile.to_owned()));
        let named =
            ["", "'", "\""].map(|quote| (&self.config, format!("profile {quote}{profile}{quote}")));
        [(&self.credentials, profile.to_owned())]
            .into_iter()
            .chain(named)
            .chain(default)
    }

    pub(super) fn has(&self, profile: &str) -> bool {
        self.sections(profile)
            .any(|(file, section)| file.get_map_ref().contains_key(&section))
    }

    pub(super) fn get(&self, profile: &str, key: &str) -> Option<String> {
        let value = |(file, section): (&Ini, String)| {
            file.get_map_ref()
                .get(&section)?
                .iter()
                .find(|(own, _)| own.eq_ignore_ascii_case(key))?
                .1
                .clone()
        };
        self.sections(profile)
            .find_map(value)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn endpoint(&self, profile: &str) -> Option<String> {
        let of_service = || {
            let nested = self.config.get(
                &format!("services {}", self.get(profile, "services")?),
                "s3",
            )?;
            let (_, url) = nested
                .lines()
                .filter_map(|line| line.split_once('='))
                .find(|(key, _)| key.trim() == "endpoint_url")?;
            Some(url.trim().to_owned())
        };
        of_service().or_else(|| self.get(profile, "endpoint_url"))
    }
}
