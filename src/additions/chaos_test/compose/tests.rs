//! Tests the stand-in for `docker` that the commands of the user get.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

/// A Docker that has the team's project under two names, and a database in a further project.
const DOCKER: &str = r#"#!/bin/sh
case "$*" in
  "ps --all --no-trunc"*) printf '%s\n' '0a|shop|' '1f|ours|' '2b|copy|/dev/null,b' '3c|apart|' ;;
  container*" -- postgres" | container*" -- 0" | container*" -- 0a") echo shop ;;
  "network inspect"*" shop_default" | "volume inspect"*" shop_rows") echo shop ;;
  "container inspect"*" 2b") echo copy ;;
  "container inspect"*" 3c") echo apart ;;
  *" inspect --format"*) exit 1 ;;
  *) echo "$COMPOSE_PROJECT_NAME $COMPOSE_FILE: $*" ;;
esac"#;

/// What the real `docker` gets when a user's script runs this line, or `None` if it is refused.
fn passed_on(line: &str) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let mut path = String::new();
    for (name, text) in [("stand-in", include_str!("docker.sh")), ("real", DOCKER)] {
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
        .env("HELIOGRAPH_TEAM_PROJECT", "shop")
        .env("HELIOGRAPH_TEAM_FILE", "/dev/null")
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
fn word_is_refused_only_where_it_means_something_of_the_team() {
    for arguments in [
        "stop -t 0 postgres",
        "container exec -it -u root postgres sh",
        "cp dump.sql postgres:/dump.sql",
        "run --volumes-from postgres alpine",
        "exec 0a touch /file",
        "kill 2b",
        "run --rm --network shop_default alpine",
        "create --net=container:0a alpine",
        "run -v shop_rows:/rows alpine",
        "run --mount type=volume,src=shop_rows,dst=/rows alpine",
        "network disconnect bridge 0a",
        "network connect shop_default 1f",
        "volume rm shop_rows",
        "container prune -f",
        "system prune --volumes -f",
    ] {
        assert_eq!(passed_on(&format!("docker {arguments}")), None, "{arguments}");
    }
    for arguments in [
        "exec -u postgres 1f psql -U postgres",
        "run --rm postgres psql",
        "--version",
        "stop -t 0 3c",
        "run --network ours alpine",
        "ps -f id=3c",
    ] {
        let expected = format!("ours ours.json: {arguments}");
        assert_eq!(passed_on(&format!("docker {arguments}")), Some(expected));
    }
}

#[test]
fn containers_of_the_team_are_not_listed() {
    let expected = "ours ours.json: ps --filter=id=1f --filter=id=3c -qf name=db";
    assert_eq!(passed_on("docker ps -qf name=db").as_deref(), Some(expected));
}

#[test]
fn directories_that_a_launcher_puts_on_the_path_cause_no_further_calls() {
    let line = "PATH=/a:/b:$PATH; env SHELLOPTS=xtrace docker stop 1f 2>&1 | grep -c exec.docker";
    assert_eq!(passed_on(line).as_deref(), Some("1"));
}
