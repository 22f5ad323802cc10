//! The words of commands that an operator pastes into a shell.

/// Stands for a user's password. `kafka-configs` refuses it, in case it is pasted unchanged.
pub const PASSWORD_PLACEHOLDER: &str = "THEIR-PASSWORD";

/// Quotes a word for a POSIX shell, unless it needs no quotes.
pub fn shell_word(word: &str) -> String {
    // In zsh, a leading `=` expands to the path of a program.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_safe_in_shell_word) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

fn is_safe_in_shell_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "_-.,:/=@+".contains(letter)
}
