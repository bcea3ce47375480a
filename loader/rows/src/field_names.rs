//! What the names of fields say about each other and about their numbers. This module is internal to logferry.

/// Shorter names that differ in case, such as `t` and `T`, are usually different fields.
const MIN_RESPELLED_LETTERS: usize = 3;
/// A shorter word begins too many others.
const MIN_ABBREVIATED_BYTES: usize = 4;

/// A further word that changes the unit of a field, or makes it describe something else.
const OTHER_MEANINGS: &str = "s sec secs seconds ms millis milliseconds us micros microseconds ns nanos nanoseconds min \
    minutes hours days cents bytes kb mb gb m km miles g kg c f pct percent id ids type kind count total sum avg max \
    length len size hash url agent";
/// The last words of names whose numbers are whole.
const WHOLE: &str = "id ids count code cents version number num no index seq offset bytes status type level port \
    retries attempts quantity qty age year month day rank position page";
/// Words in the names of numbers that often have a fraction.
const FRACTIONAL: &str = "amount price cost fee tax tip discount balance revenue rate ratio share score percent pct \
    percentage probability avg average mean weight distance speed temp temperature lat latitude lon lng longitude";

/// The path of a field, prepared for comparisons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldName {
    words: Vec<String>,
    /// Its words without separators; `None` if it is too short.
    letters: Option<String>,
}

impl FieldName {
    #[must_use]
    pub fn new(path: &str) -> Self {
        let characters: Vec<_> = path.chars().collect();
        let is_alphanumeric = |at: Option<usize>| {
            at.and_then(|at| characters.get(at))
                .is_some_and(|c| c.is_alphanumeric())
        };

        let mut words = Vec::new();
        let mut word = String::new();
        let mut follows_lower_case = false;
        for (at, c) in characters.iter().enumerate() {
            // A sign before a name, as in `_id` or `@id`, is part of it.
            let is_separator = !c.is_alphanumeric()
                && is_alphanumeric(at.checked_sub(1))
                && at + 1 < characters.len();
            if is_separator || (c.is_uppercase() && follows_lower_case) {
                words.push(std::mem::take(&mut word));
            }
            if !is_separator {
                word.extend(c.to_lowercase());
            }
            follows_lower_case = c.is_lowercase() || c.is_numeric();
        }
        words.push(word);

        let letters = words.concat();
        let last = words.last().map_or(0, |word| word.chars().count());
        let is_telling = last > 1 && letters.chars().count() >= MIN_RESPELLED_LETTERS;
        Self {
            letters: is_telling.then_some(letters),
            words,
        }
    }

    /// Returns the text that all spellings of this name share, unless the name is too short to tell them.
    #[must_use]
    pub fn spelling_key(&self) -> Option<&str> {
        self.letters.as_deref()
    }

    /// Returns true if two names differ at most in case and separators, as `user_id` and `userId` do.
    #[must_use]
    pub fn is_respelling_of(&self, other: &Self) -> bool {
        self.letters.is_some() && self.letters == other.letters
    }

    /// Returns true if one name adds words to the end of the other, and may still mean the same, as `zip` and `zip_code` may.
    /// A word in front, as in `id` and `order_id`, names another thing.
    #[must_use]
    pub fn is_extension_of(&self, other: &Self) -> bool {
        self.words
            .strip_prefix(other.words.as_slice())
            .or_else(|| other.words.strip_prefix(self.words.as_slice()))
            .is_some_and(|added| {
                !added.is_empty() && !added.iter().any(|word| is_in(OTHER_MEANINGS, word))
            })
    }

    /// Returns true if the last word of one name begins that of the other, as in `dest` and `destination`. So does `name`
    /// in `namespace`, so this is weaker evidence than an extension.
    #[must_use]
    pub fn is_abbreviation_of(&self, other: &Self) -> bool {
        let (Some((own, own_start)), Some((last, start))) =
            (self.words.split_last(), other.words.split_last())
        else {
            return false;
        };
        let begins = |short: &str, long: &str| {
            short.len() >= MIN_ABBREVIATED_BYTES
                && long
                    .strip_prefix(short)
                    .is_some_and(|rest| rest.starts_with(char::is_alphabetic))
        };
        (begins(own, last) || begins(last, own)) && own_start == start
    }

    /// Returns true for a respelling, an extension or an abbreviation.
    #[must_use]
    pub fn resembles(&self, other: &Self) -> bool {
        self.is_respelling_of(other)
            || self.is_extension_of(other)
            || self.is_abbreviation_of(other)
    }

    /// Returns true for a name such as `order_id` or `retry_count`.
    pub(crate) fn suggests_whole_numbers(&self) -> bool {
        self.ends_with_one_of(WHOLE)
    }

    /// Returns true for a name such as `unit_price`.
    pub(crate) fn suggests_fractions(&self) -> bool {
        self.words.iter().any(|word| is_in(FRACTIONAL, word))
    }

    /// Returns true for a name such as `cancelled_at`, which unlike `response_time` is never a duration.
    pub(crate) fn suggests_an_instant(&self) -> bool {
        self.ends_with_one_of("at ts timestamp")
    }

    fn ends_with_one_of(&self, list: &str) -> bool {
        self.words.last().is_some_and(|word| is_in(list, word))
    }
}

/// Returns true if a list of words, separated by spaces, has this one.
pub(crate) fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_may_mean_the_same_are_alike() {
        for (one, other, likeness) in [
            ("user_id", "userId", "respelled"),
            ("user_id", "UserID", "respelled"),
            ("user-id", "user.id", "respelled"),
            ("u.zip", "u.zipCode", "extended"),
            ("amount_eur", "amount", "extended"),
            ("dest", "destination", "abbreviated"),
            ("lat", "latency", ""),
            ("amount", "amount_cents", ""),
            ("user", "user_agent", ""),
            ("id", "order_id", ""),
            ("address", "address2", ""),
            ("path", "plan", ""),
            ("_key", "key", ""),
            ("user._id", "user.id", ""),
            ("data.t", "data.T", ""),
            ("", "_", ""),
        ] {
            let [one, other] = [one, other].map(FieldName::new);
            let found = match (one.is_respelling_of(&other), one.is_extension_of(&other)) {
                (true, _) => "respelled",
                (_, true) => "extended",
                _ if one.is_abbreviation_of(&other) => "abbreviated",
                _ => "",
            };
            assert_eq!(found, likeness, "{one:?} and {other:?}");
        }
    }
}
