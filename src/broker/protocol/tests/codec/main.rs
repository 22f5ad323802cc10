//! Tests of the codec from outside: every message in every version, as a round trip, with hostile
//! bytes, against Kafka's own layouts and classes, and against the committed vectors.
//!
//! The tests in `java` and `layouts` need Kafka's jars, which `scripts/kafka.sh fetch` downloads.
//! They are ignored by default; the gate runs them in its step `java`.

#[cfg(test)]
mod filling;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod java;
#[cfg(test)]
mod kafka_libs;
#[cfg(test)]
mod layouts;
#[cfg(test)]
mod marking;
#[path = "../../generator/marks.rs"]
#[cfg(test)]
mod marks;
#[cfg(test)]
mod round_trip;
#[path = "../../generator/schema.rs"]
#[cfg(test)]
#[allow(dead_code, reason = "only the emitters read some attributes")]
mod schema;
#[cfg(test)]
mod vectors;
