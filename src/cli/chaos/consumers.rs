//! The syntax of the commands that test an application.

/// Parses a time such as `250ms` or `1.5s` into milliseconds.
pub fn millis(text: &str) -> Result<u32, String> {
    let time = humantime::parse_duration(text)
        .map_err(|_| "expected a time with its unit, such as 250ms, 1.5s or 10m")?;
    let millis = u32::try_from(time.as_nanos().div_ceil(1_000_000)).ok();
    millis.filter(|millis| *millis <= 86_400_000).ok_or_else(|| "the maximum is 24h".to_owned())
}
