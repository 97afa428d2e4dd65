//! Temporary: prints a seed's log.
fn main() {
    let seed = std::env::args().nth(1).unwrap().parse().unwrap();
    let result = tidegate_sim::replay(seed, &Default::default());
    println!("{}\n{result}", result.log.join("\n"));
}
