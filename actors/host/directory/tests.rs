//! Tests of which directories are accepted, and which are refused and left unchanged.

use std::os::unix::fs::MetadataExt;

use super::*;

const DIRECTORY: &str = "/data";

fn config(node_id: i32) -> BrokerConfig {
    let text = format!(
        "node.id={node_id}\nprocess.roles=broker,controller\nlog.dirs={DIRECTORY}\n\
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:9093\n"
    );
    let properties = config::parse_properties(&text).unwrap();
    BrokerConfig::from_settings(properties, config::Profile::Dev).unwrap()
}

fn open(disk: &Disk) -> Result<NodeDirectory, Error> {
    NodeDirectory::open(disk, &config(1), None, &Entropy::seeded(1))
}

fn written(text: &str) -> Disk {
    let disk = Disk::memory();
    disk.create_dir(&Path::new(DIRECTORY).join("orders-0")).unwrap();
    disk.write_atomically(&Path::new(DIRECTORY).join(FILE), text.as_bytes()).unwrap();
    disk
}

const INSTANCE: Uuid = Uuid::from_u128(1);

#[tokio::test]
async fn directory_is_bound_to_its_first_cluster_even_if_another_has_the_same_id() {
    let disk = Disk::memory();
    let directory = open(&disk).unwrap();
    directory.bind("here", INSTANCE).await.unwrap();
    let again = open(&disk).unwrap();
    again.bind("here", INSTANCE).await.unwrap();
    for (id, why) in [("elsewhere", "belongs to cluster here"), ("here", "with the same id")] {
        let refused = again.bind(id, Uuid::max()).await.unwrap_err().to_string();
        assert!(refused.contains(why), "{refused}");
    }
    assert_eq!(open(&disk).unwrap().meta(), directory.meta());
}

#[tokio::test]
async fn given_cluster_id_may_be_any_text_and_can_be_corrected_until_it_is_bound() {
    let disk = Disk::memory();
    let id = " my \\ clüster=#1\nnode.id=7 ";
    let open_as = |id| NodeDirectory::open(&disk, &config(1), Some(id), &Entropy::seeded(1));
    let refused = open_as("typo").unwrap().bind(id, INSTANCE).await;
    assert!(matches!(refused, Err(Error::WrongClusterId { .. })));
    open_as(id).unwrap().bind(id, INSTANCE).await.unwrap();
    assert_eq!(open(&disk).unwrap().meta().cluster_id.as_deref(), Some(id));
    assert!(matches!(open_as("typo"), Err(Error::WrongClusterId { .. })));
}

#[test]
fn directory_in_another_format_is_refused() {
    for rest in ["", "written.by=heliograph\ncluster.id=a\n", "directory.format=2\n"] {
        let text = format!("version=1\nnode.id=1\ndirectory.id=AAAAAAAAAAAAAAAAAAAABw\n{rest}");
        assert!(matches!(open(&written(&text)), Err(Error::OtherFormat { .. })), "{rest}");
    }
}

#[test]
fn apache_kafka_directory_is_left_untouched() {
    let kraft = "#\n#Thu Dec 17 08:00:00 UTC 2026\ncluster.id=5L6g3nShT-eMCtK--X86sw\n\
                 directory.id=AAAAAAAAAAAAAAAAAAAABw\nnode.id=1\nversion=1\n";
    for text in [kraft, "version=0\nbroker.id=1\ncluster.id=5L6g3nShT-eMCtK--X86sw\n"] {
        let disk = written(text);
        let refused = open(&disk).unwrap_err().to_string();
        assert!(refused.contains("was written by Apache Kafka"), "{refused}");
        let names = disk.list(Path::new(DIRECTORY)).unwrap();
        let names: Vec<_> = names.iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(names, [FILE, "orders-0"]);
        assert_eq!(disk.read(&Path::new(DIRECTORY).join(FILE)).unwrap(), text.as_bytes());
    }
}

#[test]
fn used_directory_without_meta_properties_is_refused() {
    let disk = written("");
    disk.remove(&Path::new(DIRECTORY).join(FILE)).unwrap();
    let refused = open(&disk).unwrap_err().to_string();
    assert!(refused.contains("meta.properties is missing"), "{refused}");
    assert!(!disk.exists(&Path::new(DIRECTORY).join(FILE)).unwrap());
}

#[test]
fn only_the_owner_can_read_the_initial_users() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(1);
    config.log_dir = directory.path().to_owned();
    config.metadata_log_dir = directory.path().to_owned();
    initial_users::write(&Disk::os(), &config, &[]).unwrap();
    assert_eq!(directory.path().join("initial-users").metadata().unwrap().mode() & 0o077, 0);
}
