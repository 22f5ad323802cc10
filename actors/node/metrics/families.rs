//! Collects values under the names of their metrics, and writes them as text. Knows no metric.

use std::collections::BTreeMap;

use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};
use protocol::ids::PartitionIndex;

use super::topics::{Aggregation, Detail, PartitionSample, SeriesKey, TopicCounters};
use crate::request::totals::Latencies;

/// A metric's name and description.
#[derive(Debug)]
pub struct MetricDefinition {
    /// The metric's name. By Prometheus's convention, counters end with `_total`.
    pub name: &'static str,
    /// The metric's help text.
    pub help: &'static str,
    /// The names of its labels.
    pub labels: &'static [&'static str],
}

/// A metric that is measured for each partition, and by default reported for each topic.
#[derive(Debug)]
pub struct PartitionMetric {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's help text.
    pub help: &'static str,
    /// The names of its labels, apart from `partition`.
    pub labels: &'static [&'static str],
    /// How the values of a topic's partitions are combined.
    pub aggregation: Aggregation,
}

/// The metrics of one request, by name.
#[derive(Debug, Default)]
pub struct Families {
    by_name: BTreeMap<&'static str, MetricFamily>,
    by_topic: BTreeMap<SeriesKey, (&'static PartitionMetric, Vec<PartitionSample>)>,
}

impl Families {
    /// Adds a value with the values of its labels, in the order of the definition.
    pub fn add(&mut self, definition: &MetricDefinition, labels: &[&str], value: f64) {
        self.push_value(definition, labelled(definition, labels, None), value);
    }

    /// Adds the value of one partition, or `None` if that value is unknown.
    pub fn add_partition(
        &mut self,
        metric: &'static PartitionMetric,
        labels: &[&str],
        partition: PartitionIndex,
        value: Option<f64>,
    ) {
        let key = (metric.name, labels.iter().map(|label| (*label).to_owned()).collect());
        let (_, samples) = self.by_topic.entry(key).or_insert((metric, Vec::new()));
        samples.push((partition, value));
    }

    fn push_partitions(&mut self, detail: Detail, counters: &mut TopicCounters) {
        for (key, (metric, samples)) in std::mem::take(&mut self.by_topic) {
            let &PartitionMetric { name, help, labels, aggregation } = metric;
            let definition = MetricDefinition { name, help, labels };
            let labels: Vec<&str> = key.1.iter().map(String::as_str).collect();
            let series = match detail {
                Detail::Topic => vec![(None, aggregation.apply(&key, &samples, counters))],
                Detail::Partition => {
                    samples.into_iter().map(|(index, value)| (Some(index), value)).collect()
                }
            };
            for (partition, value) in series {
                let Some(value) = value else { continue };
                self.push_value(&definition, labelled(&definition, &labels, partition), value);
            }
        }
        counters.remove_expired();
    }

    fn push_value(&mut self, definition: &MetricDefinition, mut metric: Metric, value: f64) {
        if definition.name.ends_with("_total") {
            let mut counter = Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
            self.push(definition, MetricType::COUNTER, metric);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
            self.push(definition, MetricType::GAUGE, metric);
        }
    }

    /// Adds a histogram of times, in seconds.
    pub fn add_times(
        &mut self,
        definition: &MetricDefinition,
        labels: &[&str],
        times: &Latencies,
    ) {
        let mut buckets = Vec::new();
        let mut count = 0;
        for (bound, in_bucket) in times.buckets() {
            count += in_bucket;
            // The encoder adds the bucket without a bound.
            let Some(bound) = bound else { continue };
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(bound.as_secs_f64());
            bucket.set_cumulative_count(count);
            buckets.push(bucket);
        }
        let mut histogram = Histogram::default();
        histogram.set_bucket(buckets);
        histogram.set_sample_count(count);
        histogram.set_sample_sum(times.sum().as_secs_f64());
        let mut metric = labelled(definition, labels, None);
        metric.set_histogram(histogram);
        self.push(definition, MetricType::HISTOGRAM, metric);
    }

    fn push(&mut self, definition: &MetricDefinition, kind: MetricType, metric: Metric) {
        let family = self.by_name.entry(definition.name).or_insert_with(|| {
            let mut family = MetricFamily::default();
            family.set_name(definition.name.to_owned());
            family.set_help(definition.help.to_owned());
            family.set_field_type(kind);
            family
        });
        family.mut_metric().push(metric);
    }

    /// Everything as text, sorted by name.
    ///
    /// # Errors
    /// The library refuses a metric.
    pub fn text(
        mut self,
        detail: Detail,
        counters: &mut TopicCounters,
    ) -> Result<String, prometheus::Error> {
        self.push_partitions(detail, counters);
        let families: Vec<MetricFamily> = self.by_name.into_values().collect();
        TextEncoder::new().encode_to_string(&families)
    }
}

fn labelled(
    definition: &MetricDefinition,
    labels: &[&str],
    partition: Option<PartitionIndex>,
) -> Metric {
    debug_assert_eq!(definition.labels.len(), labels.len(), "{}", definition.name);
    let values = labels.iter().map(|value| (*value).to_owned());
    let partition = partition.map(|index| (&"partition", index.to_string()));
    let pairs = definition.labels.iter().zip(values).chain(partition).map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value(value);
        pair
    });
    Metric::from_label(pairs.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_grouped_and_sorted_by_name() {
        let sent = MetricDefinition { name: "sent_total", help: "Sent.", labels: &["to", "by"] };
        let held = MetricDefinition { name: "held", help: "Held.", labels: &[] };
        let mut families = Families::default();
        families.add(&sent, &["a\"b", "x"], 3.0);
        families.add(&held, &[], 0.25);
        families.add(&sent, &["c", "y"], 4e15);
        assert_eq!(
            families.text(Detail::Topic, &mut TopicCounters::default()).unwrap(),
            "# HELP held Held.\n# TYPE held gauge\nheld 0.25\n\
             # HELP sent_total Sent.\n# TYPE sent_total counter\n\
             sent_total{to=\"a\\\"b\",by=\"x\"} 3\n\
             sent_total{to=\"c\",by=\"y\"} 4000000000000000\n"
        );
    }
}
