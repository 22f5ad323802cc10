// Kafka-compatible clusters for tests, which start in milliseconds and break on purpose.

import { Controls, Faults } from './commands.js'

/** The path in HELIOGRAPH_BIN, else the binary of this package, else its name for the PATH. */
export function binary(): string

/** A cluster or a tool failed. The message includes what it printed. */
export class HeliographError extends Error {}

/** A chaos command was refused. */
export class ChaosError extends HeliographError {
  readonly kind: 'invalid' | 'unauthorized' | 'forbidden' | 'no-match' | 'failed' | 'timed-out'
}

export interface ClusterOptions {
  /** 3 by default. */
  nodes?: number
  /** Topics to create, with their numbers of partitions. */
  topics?: Record<string, number>
  /** Kafka's broker settings. */
  settings?: Record<string, string | number | boolean>
  /** Uses TLS, with a generated CA. */
  tls?: boolean
  /** Names with their passwords. Clients then need a login. */
  users?: Record<string, string>
  /** Enforces ACLs; the first user is a super user. */
  acls?: boolean
  /** Offers only the API versions and features of this release of Kafka, such as `'3.9'`. */
  kafkaVersion?: string
  /** Further options of `heliograph dev`. */
  args?: string[]
  /** Limits the start; one minute by default. */
  timeoutMs?: number
}

/** Options for the constructor of KafkaJS. */
export interface ClientConfig {
  brokers: string[]
  ssl?: { ca: string[] }
  sasl?: { mechanism: 'plain', username: string, password: string }
}

/**
 * A running cluster on free ports of 127.0.0.1, with its data in a temporary directory. It ends at
 * `stop`, or with this process, even if that is killed.
 */
export class Cluster extends Controls {
  private constructor()
  /** Resolves once the cluster is ready. */
  static start(options?: ClusterOptions): Promise<Cluster>

  /** The value for bootstrap.servers. */
  readonly bootstrap: string
  readonly brokers: string[]
  readonly clusterId: string
  /** The base URL of the HTTP API. */
  readonly http: string
  /** Those that it started with. `address` is for clients, `http` serves /metrics. */
  readonly nodes: { id: number, address: string, http: string }[]
  /** With `tls`, the path of the CA's certificate. */
  readonly caCertificate: string | undefined
  readonly chaos: Chaos
  /** The last 64 KB that the cluster has printed. */
  readonly output: string

  /** Includes TLS, and the login of this user or the first. */
  clientConfig(user?: string): ClientConfig
  /** The path of a file with a client's settings; undefined if the cluster is open. */
  clientFile(client?: 'java' | 'librdkafka', user?: string): string | undefined
  /** Runs a tool against this cluster and returns its output: `run('kafka-topics', ['--list'])`. */
  run(tool: string, args?: string[],
    options?: { input?: string, timeoutMs?: number }): Promise<string>
  /** Ends the cluster and deletes its data. Rejects if it had failed. */
  stop(): Promise<void>
}

/** A `source` cluster, and a `destination` that mirrors all its topics, also later ones. */
export class MirroredPair {
  private constructor()
  /** `topics` are created at the source; the other options apply to both clusters. */
  static start(options?: ClusterOptions): Promise<MirroredPair>

  readonly source: Cluster
  readonly destination: Cluster
  /** The mirror's name: `destination.chaos.cut('mirror:standby', 'source')` interrupts it. */
  readonly mirror: 'standby'

  /** Waits until the destination has the topics and records that the source has now. */
  catchUp(options?: { timeoutMs?: number }): Promise<void>
  /**
   * Makes the destination's topics writable, even if the source is gone. With `drain` it first
   * waits until the source's clients have left, and all records and offsets of groups are copied.
   * Returns the report of `kafka-mirrors --stop --json`.
   */
  failOver(options?: { drain?: boolean, timeoutMs?: number }): Promise<Record<string, any>>
  /** Ends both clusters and deletes their data. */
  stop(): Promise<void>
}

/** A node: its id, or what it does when the command runs. */
export type Target =
  number | `leader:${string}-${number}` | `coordinator:${string}` | 'controller' | 'all'

/** One end of a link. */
export type Endpoint = Target | 'clients' | `mirror:${string}` | 'source'

export type Effect = 'close' | 'lose_response' | { error: string | number } | { delayMs: number }

/** What a command has hit, such as `['node/2']`. If that is nothing, it rejects with ChaosError. */
export type Hit = Promise<string[]>

/** Breaks one cluster. `heliograph guide faults` explains each fault. */
export interface Chaos extends Faults {
  /** Sends any command of the HTTP API. */
  command(command: string, fields?: Record<string, unknown>): Hit
  /** The nodes, and the faults and rules in effect. */
  status(): Promise<Record<string, any>>
  /** The id of the node that currently is, for example, `leader:orders-0`. */
  nodeId(node: Target): Promise<number>
}
