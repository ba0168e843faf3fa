// The options of `kommander serve`. Each is one row of the table below, from which its flag, its
// `KOMMANDER_*` variable, its key in the file of options, its check, its type, its help and its
// mention in docs/reference/cli.md are made.
//
// To add an option, add a row: the name in camelCase, a kind of value from values.ts, the help, and
// a default. Read it where it is needed as `options.NAME`, and run `npm run docs`.

import { servedRows as node, resizeRows } from '../../base/node-limits.ts';
import { protocolVersionMax, protocolVersionMin } from '../../base/release.ts';
import { sessionMsMin } from '../../http/idempotency.ts';
import { backupAccessTable } from './backup.ts';
import { defaultPartitionCount } from './cluster.ts';
import { discovery } from './discovery.ts';
import type { OptionRow } from './table.ts';
import {
  acceptance,
  asWritten,
  booleanFlag,
  byteCount,
  choice,
  connectEndpoint,
  directory,
  duration,
  file,
  integer,
  joinAddresses,
  labels,
  listenEndpoint,
  members,
  nodeCount,
  nodeId,
  origins,
  replicationFactor,
  secret,
  trueOrFalse,
  zonedTime,
} from './values.ts';

export const logLevels = ['debug', 'info', 'warn', 'error', 'silent'] as const;
export type LogLevel = (typeof logLevels)[number];
export const walNames = ['rocksdb', 'segment', 'sqlite', 'memory'] as const;
export type WalName = (typeof walNames)[number];

/**
 * The rows are in the order of the help. An option that is passed on to the library has the
 * library's limits, or stricter ones.
 */
export const serveOptionTable = {
  nodeId: { value: nodeId, help: 'id of this node', isRequired: true },
  machines: {
    value: file,
    help: 'run the services that this module exports, instead of the key-value store',
    note: 'the same as the argument FILE; without --node-id, the node is a cluster of one for development, with its data in ./data',
  },
  watch: {
    value: booleanFlag,
    help: 'for development: restart when that module, or one that it imports, is edited',
  },
  worker: {
    value: trueOrFalse,
    help: 'work on the runs of the workflows that the module exports',
    note: 'give false when you practise a restore, or steps and undos take effect again',
    otherwise: 'true, but false for a single node from kommander restore',
  },
  workerThread: {
    value: booleanFlag,
    help: 'run the log, the network and the elections in a thread of their own',
    note: 'the option worker of openNode: a long command or query then costs no leadership',
  },
  nodes: {
    value: nodeCount,
    help: 'nodes to run on this host, each in a process of its own',
    note: 'they are called ID, ID.2 and so on, take consecutive ports, and keep their data in folders of --data',
    otherwise: 'one, in this process',
  },
  members: {
    value: members,
    help: 'first members of the cluster',
    note: 'the same on every node',
  },
  join: {
    value: joinAddresses,
    help: 'instead of --members: join the cluster of the nodes at HOST:PORT,…',
    note: 'without a list (variable and file: true), the one that --discovery finds',
  },
  joinAs: {
    value: choice('ROLE', node.joinAs.choices),
    help: 'role that a joining node takes in every partition',
    otherwise: 'voter',
  },
  bootstrapExpect: {
    value: integer('N', 1, node.bootstrapExpect.max),
    help: 'instead of --members: this many nodes form a cluster, unless --join or --discovery leads to one',
    note: 'the same on every node',
  },
  voters: {
    value: integer('N', node.voters.min, node.voters.max),
    help: 'keep this many voters: further nodes stand by, and replace those that are gone',
    note: 'the same on every node',
    otherwise: 'members change only on request',
  },
  removeAfterMs: {
    value: duration('milliseconds', node.removeAfterMs.min, node.removeAfterMs.max),
    help: 'with --voters: milliseconds after which an absent member without a vote is removed; 0 means never',
    note: 'the same on every node',
    otherwise: '300 election timeouts',
  },
  listen: {
    value: listenEndpoint(1),
    help: 'address on which this node listens for other nodes',
    otherwise: 'its address in the member list, or 127.0.0.1:8001',
  },
  advertise: {
    value: connectEndpoint,
    help: 'address at which other nodes reach this one',
    otherwise: 'its address in the member list, or --listen',
  },
  discovery: { value: discovery, help: 'how nodes find each other', byDefault: 'static' },
  transport: {
    value: choice('HOW', ['socket', 'grpc', 'rest']),
    help: 'how this node sends to other nodes',
    note: 'socket falls back to grpc; every node accepts grpc and rest',
    byDefault: 'socket',
  },
  security: {
    value: choice('HOW', ['mtls', 'shared-secret', 'tls']),
    help: 'how nodes authenticate each other',
    note: 'the same on every node; tls does not authenticate the caller',
    otherwise: 'no authentication, and loopback addresses only',
  },
  insecure: {
    value: booleanFlag,
    help: 'allow unauthenticated access to this node and its HTTP API from other hosts',
    byDefault: false,
  },
  tlsCertificate: {
    value: file,
    help: 'certificate of this node, in PEM, for --security and --http-security',
  },
  tlsKey: { value: file, help: 'private key of that certificate, in PEM' },
  tlsCa: { value: file, help: 'CAs that sign the certificates of other nodes, in PEM' },
  tlsPins: {
    value: file,
    help: 'instead of --tls-ca: a JSON object with the key fingerprints of other nodes, {"b": "sha256/…"}',
  },
  secretFile: {
    value: file,
    help: 'secrets for --security shared-secret, one per line: the first is used, all are accepted (or: KOMMANDER_SECRET)',
  },
  secret: { value: secret, help: 'instead of --secret-file: one secret' },
  http: {
    value: listenEndpoint(0),
    help: 'address of the HTTP API; port 0 takes a free one',
    byDefault: '127.0.0.1:7101',
  },
  httpSecurity: {
    value: choice('HOW', ['tls', 'mtls']),
    help: 'encryption of the HTTP API',
    note: 'with mtls clients need a certificate',
    otherwise: 'not encrypted',
  },
  httpTokenFile: {
    value: file,
    help: 'tokens for the HTTP API, one per line: clients need one of them (or: KOMMANDER_HTTP_TOKEN)',
  },
  httpToken: { value: secret, help: 'instead of --http-token-file: one token' },
  httpOrigins: {
    value: origins,
    help: 'origins of the web pages that may call the HTTP API (CORS): https://app.example.com,…',
    otherwise: 'none',
  },
  httpKeepAliveMs: {
    value: duration('milliseconds', 1_000, 86_400_000),
    help: 'milliseconds that an idle connection to the HTTP API stays open',
    note: 'longer than a load balancer keeps its own',
    byDefault: 60_000,
  },
  data: { value: directory, help: 'directory of the durable log; required unless --wal memory' },
  wal: {
    value: choice('ENGINE', walNames),
    help: 'engine of the log',
    note: 'memory is lost with the process',
    otherwise: 'the engine that wrote the directory; in a new one segment',
  },
  backupTo: {
    value: { ...directory, placeholder: 'DESTINATION' },
    help: 'back up continuously to s3://bucket/path, or into a directory that all nodes share',
    note: 'the same on every node',
    otherwise: 'no backup',
  },
  backupKeep: {
    value: asWritten(duration('seconds', 10, 315_360_000)),
    help: 'how far back the continuous backup can be restored; write a unit, as in 30d',
    otherwise: '7d',
  },
  backupInterval: {
    value: duration('seconds', 1, 600),
    help: 'time between two recovery points of the continuous backup; a longer one needs fewer requests',
    otherwise: '1s',
  },
  backupHeldBytesMax: {
    value: byteCount(1_024, 2 ** 40),
    help: 'log that this node retains while the backup destination is unavailable',
    otherwise: '1 GiB',
  },
  backupSse: {
    value: choice('KIND', ['AES256', 'aws:kms', 'aws:kms:dsse']),
    help: 'the server-side encryption that an s3:// backup asks for',
    otherwise: 'that of the bucket',
  },
  backupSseKmsKeyId: {
    value: { ...file, placeholder: 'KEY' },
    help: 'the KMS key for --backup-sse aws:kms',
    otherwise: 'the key that S3 manages',
  },
  ...backupAccessTable,
  partitions: {
    value: integer('N', node.partitions.min, node.partitions.max),
    help: 'number of application partitions that the cluster begins with',
    note: 'the same on every node, also after splits and merges',
    otherwise: `${defaultPartitionCount}, or 1 for each service; a node that joins takes the number of its cluster`,
  },
  keyRouting: {
    value: choice('HOW', node.keyRouting.choices),
    help: 'which part of a key decides its partition',
    note: 'prefix is the text before the last /; the same on every first member, and for ever',
    otherwise: 'key, or that of its cluster',
  },
  replicationFactor: {
    value: replicationFactor,
    help: 'voters of each partition',
    note: 'counts until the cluster has a factor, which kommander balance set changes',
    otherwise: '0, which means all nodes',
  },
  balance: {
    value: trueOrFalse,
    help: 'spread replicas and leaders over the nodes',
    note: 'counts until the cluster has a setting, which kommander balance pause and resume change',
    otherwise: 'only with --replication-factor',
  },
  zone: {
    value: { ...nodeId, placeholder: 'NAME' },
    help: 'zone of this node',
    note: 'the replicas of a partition are placed in different zones',
  },
  host: {
    value: { ...nodeId, placeholder: 'NAME' },
    help: 'name of the host that this node shares with others',
    note: 'not an address; a host gets one replica of a partition',
  },
  labels: { value: labels, help: 'labels of this node that a partition may ask for: ssd,eu' },
  splitBytes: {
    value: byteCount(resizeRows.splitBytes.min, resizeRows.splitBytes.max),
    help: 'split partitions above this size, and merge small ones',
    note: 'the same on every node',
    otherwise: 'off',
  },
  splitWritesPerSecond: {
    value: integer('N', resizeRows.splitWritesPerSecond.min, resizeRows.splitWritesPerSecond.max),
    help: 'split partitions with more writes than this, and merge small ones',
    note: 'the same on every node',
    otherwise: 'off',
  },
  partitionsMin: {
    value: integer('N', node.partitions.min, node.partitions.max),
    help: 'number of partitions that automatic merges leave',
    note: 'the same on every node',
    otherwise: 'as --partitions',
  },
  quotaBytes: {
    value: byteCount(1_024, node.quotaBytes.max),
    help: 'refuse puts while the keys and values on this node have this size',
    otherwise: 'no quota',
  },
  memoryBytesMax: {
    value: byteCount(67_108_864, node.memoryBytesMax.max),
    help: 'memory that this process may use, if that is less than its container or host has',
    otherwise: 'all of that',
  },
  memoryGuard: {
    value: trueOrFalse,
    help: 'refuse puts before the memory runs out, and do not load data that does not fit',
    note: 'false turns this off, but not a quota',
    otherwise: 'true',
  },
  compareReplicas: {
    value: trueOrFalse,
    help: 'compare the replicas of each partition at checkpoints and after writes',
    note: 'false leaves only kommander verify',
    otherwise: 'true',
  },
  acceptOutcomesUntil: {
    value: zonedTime,
    help: 'let a replay give new outcomes to the commands up to this time',
    note: 'a start that is refused for them names the value',
  },
  acceptCode: {
    value: acceptance,
    help: 'declare that the commands do the same as those of one other deployment',
    note: 'a start that is refused for other code names the value',
  },
  sessionMs: {
    value: duration('milliseconds', sessionMsMin, node.sessionMs.max),
    help: 'milliseconds for which an Idempotency-Key is remembered after its write',
    note: 'the same on every node',
    otherwise: 'a day while there is room, and at least 300000',
  },
  sessionsMax: {
    value: integer('N', node.sessionsMax.min, node.sessionsMax.max),
    help: 'idempotency keys that a partition remembers; writes with further ones are refused',
    note: 'the same on every node',
    byDefault: node.sessionsMax.byDefault,
  },
  tickMs: {
    value: duration('milliseconds', node.tickMs.min, node.tickMs.max),
    help: 'milliseconds of a tick',
    byDefault: node.tickMs.byDefault,
  },
  electionTicks: {
    value: integer('N', node.electionTicks.min, node.electionTicks.max),
    help: 'ticks without a leader before an election',
    byDefault: node.electionTicks.byDefault,
  },
  checkpointBytes: {
    value: byteCount(65_536, node.checkpointBytes.max),
    help: 'size of the log of a partition at which it is compacted',
    byDefault: node.checkpointBytes.byDefault,
  },
  watchesMax: {
    // Each watch is a request that is being worked on; half of `requestsMax` remains for others.
    value: integer('N', 1, 2_048),
    help: 'watches that may be open on this node',
    byDefault: 1_024,
  },
  watchHistoryBytes: {
    value: byteCount(65_536, 1_073_741_824),
    help: 'memory for the latest changes, from which watches continue',
    byDefault: 33_554_432,
  },
  snapshotsFrom: {
    value: choice('WHO', node.snapshotsFrom.choices),
    help: 'which replicas send snapshots to those that lag behind',
    byDefault: node.snapshotsFrom.byDefault,
  },
  protocolVersionMax: {
    value: integer('N', protocolVersionMin, protocolVersionMax, 'remove the option, on every node'),
    help: 'newest protocol version that this node uses',
    note: 'this release has only one',
    byDefault: protocolVersionMax,
  },
  holdGeneration: {
    value: integer(
      'N',
      node.holdGeneration.min,
      node.holdGeneration.max,
      node.holdGeneration.advice,
    ),
    help: 'refuse the features that would prevent a downgrade to this generation of releases',
    note: 'the same on every node',
    otherwise: 'none',
  },
  logLevel: {
    value: choice('LEVEL', logLevels, { warning: 'warn' }),
    help: 'lowest level of the events that are logged',
    byDefault: 'info',
  },
  stopWithParent: {
    value: booleanFlag,
    help: 'stop when the standard input ends, as it does when the parent process is gone',
    byDefault: false,
  },
} as const satisfies Readonly<Record<string, OptionRow>>;

/**
 * The file in which the other options may be written. `config` itself is not a key of that file.
 */
export const configOption: OptionRow = { value: file, help: 'file with options, in JSON or YAML' };

export type ServeOptionName = keyof typeof serveOptionTable;
