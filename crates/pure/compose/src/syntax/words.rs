//! Splits a command line into words as Compose does. It honours shell quoting, but no other shell syntax.

pub(crate) struct Words {
    pub(crate) words: Vec<String>,
    /// True if an operator such as `&&` or `>` ended the command, and the rest was dropped.
    pub(crate) is_cut_off: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Inside {
    Nothing,
    SingleQuotes,
    DoubleQuotes,
    /// Backticks and `$(…)` keep a word together and stay in it.
    Backticks,
    Parentheses,
}

pub(crate) fn split(line: &str) -> Result<Words, &'static str> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut inside = Inside::Nothing;
    let mut is_cut_off = false;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        let mut kept = Some(character);
        match (inside, character) {
            (Inside::SingleQuotes, '\'') | (Inside::DoubleQuotes, '"') => (inside, kept) = (Inside::Nothing, None),
            (Inside::SingleQuotes, _) => {}
            (Inside::Backticks | Inside::Parentheses, '\\') => {
                word.get_or_insert_default().push(character);
                kept = characters.next();
            }
            (_, '\\') => {
                kept = Some(match characters.next().ok_or("it ends with a backslash")? {
                    't' => '\t',
                    'n' => '\n',
                    escaped => escaped,
                });
            }
            (Inside::Backticks, '`') | (Inside::Parentheses, ')') => inside = Inside::Nothing,
            (Inside::Nothing, ' ' | '\t' | '\r' | '\n') => {
                words.extend(word.take());
                continue;
            }
            (Inside::Nothing, '\'') => (inside, kept) = (Inside::SingleQuotes, None),
            (Inside::Nothing, '"') => (inside, kept) = (Inside::DoubleQuotes, None),
            (Inside::Nothing, '`') => inside = Inside::Backticks,
            (Inside::Nothing, '(') if word.as_ref().is_some_and(|word| word.ends_with('$')) => {
                inside = Inside::Parentheses;
            }
            (Inside::Nothing | Inside::Parentheses, '(' | ')') => return Err("it has a parenthesis outside quotes"),
            (Inside::Nothing, ';' | '&' | '|' | '<' | '>') => {
                // The number in `2>` belongs to the operator.
                word.take_if(|word| {
                    character == '>' && !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
                });
                is_cut_off = true;
                break;
            }
            _ => {}
        }
        word.get_or_insert_default().extend(kept);
    }
    if inside != Inside::Nothing {
        return Err("a quote or parenthesis is not closed");
    }
    words.extend(word);
    Ok(Words { words, is_cut_off })
}
