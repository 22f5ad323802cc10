//! Tests the stand-in for `docker` that the commands of the user get.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

/// What the real `docker` gets when a user's script runs this line, or `None` if it is refused.
fn passed_on(line: &str) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let real = "#!/bin/sh\necho \"$COMPOSE_PROJECT_NAME $COMPOSE_FILE: $*\"";
    let mut path = String::new();
    for (name, text) in [("stand-in", include_str!("docker.sh")), ("real", real)] {
        let program = directory.path().join(name).join("docker");
        std::fs::create_dir(directory.path().join(name)).unwrap();
        // Another test may fork while this process has a file open, which then cannot be run.
        let mut write = std::process::Command::new("sh");
        write.args(["-c", "printf %s \"$0\" > \"$1\"", text]).arg(&program).status().unwrap();
        std::fs::set_permissions(program, Permissions::from_mode(0o700)).unwrap();
        path += &format!("{}/{name}:", directory.path().display());
    }
    let output = std::process::Command::new("sh")
        .args(["-c", line])
        .env("PATH", path + &std::env::var("PATH").unwrap())
        .env("HELIOGRAPH_COMPOSE_FILE", "ours.json")
        .env("HELIOGRAPH_COMPOSE_PROJECT_NAME", "ours")
        .env("HELIOGRAPH_TEAM_CONTAINERS", "postgres shop")
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    (output.status.code() != Some(125)).then(|| text.trim().to_owned())
}

#[test]
fn compose_reaches_only_the_project_of_the_test() {
    for (line, expected) in [
        ("docker compose -f compose.yaml logs -f db", "compose logs -f db"),
        ("docker compose --ansi never -p shop down -v", "compose --ansi never down -v"),
        ("docker compose --dry-run -f=compose.yaml -pshop up", "compose --dry-run up"),
        ("docker --context default compose -f compose.yaml up", "--context default compose up"),
        ("COMPOSE_PROJECT_NAME=shop COMPOSE_FILE=compose.yaml docker compose up", "compose up"),
    ] {
        assert_eq!(passed_on(line), Some(format!("ours ours.json: {expected}")), "{line}");
    }
}

#[test]
fn name_of_a_container_of_the_team_is_refused_only_where_it_means_that_container() {
    for arguments in [
        "stop -t 0 postgres",
        "container exec -it -u root postgres sh",
        "cp dump.sql postgres:/dump.sql",
        "run --volumes-from postgres alpine",
    ] {
        assert_eq!(passed_on(&format!("docker {arguments}")), None, "{arguments}");
    }
    for arguments in
        ["exec -u postgres 1f psql -U postgres", "run --rm postgres psql", "--version"]
    {
        let expected = format!("ours ours.json: {arguments}");
        assert_eq!(passed_on(&format!("docker {arguments}")), Some(expected));
    }
}
