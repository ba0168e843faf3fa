// A replicated log on three nodes. The leader appends an entry twice a second, and every node
// prints the committed entries with their hybrid timestamps. Ctrl-C ends it.
//
//   npm run example -- replicated-log --wal sqlite --transport rest
//
// For three processes, add `--node a`, `--node b` and `--node c` in three terminals. Kill the
// leader: another node takes over. Start it again: it catches up, unless its log was in memory.
// In a project of your own, run a copy: Node.js runs no TypeScript inside node_modules.

import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import {
  type CommittedEntry,
  formatTimestamp,
  isKommanderError,
  type KommanderNode,
  openNode,
} from 'kommander';
import { dynamicDiscovery } from 'kommander/discovery/dynamic';
import { multicastDiscovery } from 'kommander/discovery/multicast';
import { staticDiscovery } from 'kommander/discovery/static';
import { grpcTransport } from 'kommander/transport/grpc';
import { restTransport } from 'kommander/transport/rest';
import { socketTransport } from 'kommander/transport/socket';
import { memoryWal } from 'kommander/wal/memory';
import { rocksdbWal } from 'kommander/wal/rocksdb';
import { segmentWal } from 'kommander/wal/segment';
import { sqliteWal } from 'kommander/wal/sqlite';

const addresses = { a: '127.0.0.1:8141', b: '127.0.0.1:8142', c: '127.0.0.1:8143' };
const members = Object.keys(addresses);
/** Partition 0 has the library's own records. */
const partitionId = 1;

const { values: flags } = parseArgs({
  options: {
    node: { type: 'string', multiple: true, default: members },
    wal: { type: 'string', default: 'sqlite' },
    transport: { type: 'string', default: 'rest' },
    discovery: { type: 'string', default: 'static' },
  },
});
const newWal = choose('wal', flags.wal, {
  segment: (path: string) => segmentWal({ path }),
  rocksdb: (path: string) => rocksdbWal({ path }),
  sqlite: (path: string) => sqliteWal({ path }),
  memory: () => memoryWal(),
});
const newTransport = choose('transport', flags.transport, {
  socket: socketTransport,
  grpc: grpcTransport,
  rest: restTransport,
});
const newDiscovery = choose('discovery', flags.discovery, {
  static: () => staticDiscovery(addresses),
  dynamic: () => dynamicDiscovery(addresses), // its `add` and `remove` change them later
  multicast: () => multicastDiscovery({ cluster: 'example', interfaces: ['127.0.0.1'] }),
});

const stop = new AbortController();
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop.abort());
await Promise.all(flags.node.map((nodeId) => run(nodeId, choose('node', nodeId, addresses))));

async function run(nodeId: string, listen: string): Promise<void> {
  const data = `.kommander/replicated-log/${flags.wal}/${nodeId}`;
  const print = ({ entry }: { readonly entry: CommittedEntry }): void => {
    const text = new TextDecoder().decode(entry.data);
    console.log(`${nodeId} has ${entry.index} ${formatTimestamp(entry.timestamp)} ${text}`);
  };
  const node = await openNode({
    nodeId,
    listen,
    members,
    data,
    wal: newWal(data),
    transport: newTransport(),
    discovery: newDiscovery(),
    listeners: { entryRestored: print, entryReplicated: print },
  });
  while (!stop.signal.aborted) {
    // A follower could write too: it would forward the entry to the leader.
    if (node.isLeader(partitionId)) await greet(node);
    await sleep(500);
  }
  await node.close();
}

async function greet(node: KommanderNode): Promise<void> {
  try {
    const { index } = await node.replicate(partitionId, 'greeting', `hello from ${node.nodeId}`);
    console.log(`${node.nodeId} leads, and wrote ${index}`);
  } catch (error) {
    // For example, the node has lost its majority.
    if (!isKommanderError(error) || !error.retryable) throw error;
    console.log(`${node.nodeId} could not confirm a write: ${error.message}`);
  }
}

function choose<Choices extends object>(
  flag: string,
  name: string,
  choices: Choices,
): Choices[keyof Choices] {
  if (Object.hasOwn(choices, name)) return choices[name as keyof Choices];
  console.error(`--${flag} is one of ${Object.keys(choices).join(', ')}`);
  process.exit(2);
}
