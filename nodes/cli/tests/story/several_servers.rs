//! Several servers of one user, of which some stop.

use crate::harness::StoryHome;

#[test]
fn cli_switches_to_the_previous_server_when_the_current_one_stops() {
    let home = StoryHome::new();
    let first = home.up("--data first");
    let mut second = home.up("--data second");
    let used = || home.run("status -o json").json()["data"].as_str().unwrap().to_owned();
    assert_eq!(used(), second.data.to_str().unwrap());
    second.signal("INT");
    assert_eq!(second.wait_for_exit(), 0, "{}", second.log());
    assert_eq!(used(), first.data.to_str().unwrap());

    // A server that stops with an unfinished run stays the current server, because its next start continues that run.
    let mut third = home.up("--data third --on-sigterm leave");
    home.job("j.yml", "true", "");
    home.run("pool apply --name default --set max_instances=0").ok();
    home.run("submit j.yml --name j").ok();
    third.signal("TERM");
    assert_eq!(third.wait_for_exit(), 0, "{}", third.log());
    let gone = home.run("status");
    assert_eq!(gone.code, 4, "{gone:?}");
    for expected in [
        third.server.as_str(),
        "start it again with `tidegate up --data",
        &format!("--server {}", first.server),
    ] {
        assert!(gone.err.contains(expected), "{expected}: {gone:?}");
    }
    // With two other servers running, neither is suggested.
    let _fourth = home.up("--data fourth");
    let gone = home.run(&format!("status --server {}", third.server));
    assert!(gone.code == 4 && !gone.err.contains("another server"), "{gone:?}");
}
