//! The clusters, topics, groups and users that a history can name.

use protocol::ids::TopicPartition;

/// Defines an enum whose variants are printed and parsed as the given words.
macro_rules! names {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {
            $($(#[$doc])* $variant,)*
        }

        impl $name {
            pub const ALL: &[$name] = &[$($name::$variant),*];

            pub const fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $word,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }

        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(word: &str) -> Result<$name, String> {
                let found = $name::ALL.iter().find(|variant| variant.name() == word);
                found.copied().ok_or_else(|| format!("expected one of {:?}", [$($word),*]))
            }
        }
    };
}
pub(super) use names;

names! {
    /// Applications begin on A. B mirrors A, and C mirrors B. For a failback, A can mirror B.
    Cluster {
        A = "A",
        B = "B",
        C = "C",
    }
}

impl Cluster {
    /// The cluster that this one's mirror copies.
    pub fn source(self) -> Cluster {
        if self == Cluster::B { Cluster::A } else { Cluster::B }
    }

    /// The name of this cluster's mirror.
    pub fn mirror(self) -> &'static str {
        if self == Cluster::A { "back" } else { "main" }
    }
}

names! {
    /// A begins with all of these but `refunds`.
    Topic {
        Orders = "orders",
        Payments = "payments",
        /// Is compacted at first. Only here do records share their keys.
        Table = "table",
        Refunds = "refunds",
    }
}

impl Topic {
    pub fn partitions(self) -> impl Iterator<Item = Partition> {
        Partition::ALL.iter().copied().filter(move |partition| partition.topic() == self)
    }
}

names! {
    Partition {
        Orders0 = "orders-0",
        Orders1 = "orders-1",
        Payments = "payments-0",
        Table = "table-0",
        Refunds = "refunds-0",
    }
}

impl Partition {
    pub fn topic(self) -> Topic {
        match self {
            Partition::Orders0 | Partition::Orders1 => Topic::Orders,
            Partition::Payments => Topic::Payments,
            Partition::Table => Topic::Table,
            Partition::Refunds => Topic::Refunds,
        }
    }

    pub fn index(self) -> i32 {
        i32::from(self == Partition::Orders1)
    }

    pub fn id(self) -> TopicPartition {
        TopicPartition::new(self.topic().name(), self.index())
    }
}

names! {
    Group {
        /// Its consumers are members.
        Billing = "billing",
        /// Its consumers use `assign()`.
        Audit = "audit",
    }
}

names! {
    User {
        Alice = "alice",
        Bob = "bob",
        /// The wildcard of an ACL. Nobody logs in with this name.
        Everybody = "*",
    }
}

impl User {
    pub const PEOPLE: [User; 2] = [User::Alice, User::Bob];
}

names! {
    /// What is decided before the clusters start.
    Feature {
        /// The operator uses `heliograph standby`. It needs `kafka`.
        Standby = "standby",
        /// A has only Apache Kafka's protocol, and so cannot mirror.
        Kafka = "kafka",
        /// There is a cluster C.
        Chain = "chain",
        /// A has three nodes.
        LargeSource = "large-source",
        /// B has three nodes.
        LargeDestination = "large-destination",
        /// Only node 1 of A compacts, and it is the first leader of `table`. Kafka's replicas
        /// clean their logs independently.
        LazyCleaners = "lazy-cleaners",
        /// Applications write records with timestamps that are two days old.
        OldTimestamps = "old-timestamps",
        /// Mirrors, tools and users log in with PLAIN.
        Logins = "logins",
        /// The operator does not waive `check:logins`.
        NoWaiver = "no-waiver",
        SourceAuthorizer = "source-authorizer",
        DestinationAuthorizer = "destination-authorizer",
    }
}

names! {
    /// A request whose response can be delayed on a mirror's link.
    Api {
        Fetch = "Fetch",
        ListOffsets = "ListOffsets",
        Metadata = "Metadata",
        OffsetFetch = "OffsetFetch",
        DescribeConfigs = "DescribeConfigs",
        DescribeAcls = "DescribeAcls",
        DescribeMirrorDetails = "DescribeMirrorDetails",
    }
}
