//! The value of `sasl.jaas.config`, which Kafka splits with Java's `StreamTokenizer`.

use std::iter::Peekable;
use std::str::Chars;

pub(crate) const MALFORMED: &str = r#"sasl.jaas.config must be one entry such as `MODULE required username="…" password="…";`, with a backslash at the end of each line but the last"#;

enum Token {
    Text(String),
    Equals,
    End,
}

/// Returns the options of an entry.
pub(crate) fn options(entry: &str) -> Option<Vec<(String, String)>> {
    let tokens = tokens(entry)?;
    let [
        Token::Text(_module),
        Token::Text(_flag),
        options @ ..,
        Token::End,
    ] = &tokens[..]
    else {
        return None;
    };
    let option = |tokens: &[Token]| match tokens {
        [Token::Text(name), Token::Equals, Token::Text(value)] => {
            Some((name.clone(), value.clone()))
        }
        _ => None,
    };
    options.chunks(3).map(option).collect()
}

fn tokens(entry: &str) -> Option<Vec<Token>> {
    let mut rest = entry.chars().peekable();
    let mut tokens = Vec::new();
    while let Some(first) = rest.next() {
        match first {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::End),
            '"' | '\'' => tokens.push(Token::Text(quoted(first, &mut rest)?)),
            '/' if rest.next_if_eq(&'*').is_some() => {
                while rest.next()? != '*' || rest.next_if_eq(&'/').is_none() {}
            }
            '/' => while rest.next_if(|next| *next != '\n').is_some() {},
            _ if first.is_whitespace() => {}
            _ => {
                let others = std::iter::from_fn(|| {
                    rest.next_if(|next| !next.is_whitespace() && !"=;\"'".contains(*next))
                });
                tokens.push(Token::Text([first].into_iter().chain(others).collect()));
            }
        }
    }
    Some(tokens)
}

fn quoted(quote: char, rest: &mut Peekable<Chars<'_>>) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match rest.next()? {
            end if end == quote => return Some(text),
            '\\' => escaped(rest)?,
            plain => plain,
        });
    }
}

fn escaped(rest: &mut Peekable<Chars<'_>>) -> Option<char> {
    Some(match rest.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        first @ '0'..='7' => {
            let others = std::iter::from_fn(|| rest.next_if(|next| next.is_digit(8)))
                .take(if first <= '3' { 2 } else { 1 });
            u8::from_str_radix(&String::from_iter([first].into_iter().chain(others)), 8)
                .ok()?
                .into()
        }
        plain => plain,
    })
}
