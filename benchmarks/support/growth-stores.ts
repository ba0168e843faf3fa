// The two things that the benchmark `growth` fills, behind one interface: a typed machine with
// Maps, and the key-value server. Both get the same pairs, in a scattered order, from inside their
// process: a client would take a third of the cores.

import { decode, encode } from '../../src/base/codec.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { defineMachine, type KommanderNode, openNode } from '../../src/index.ts';
import type { Observer } from '../../src/ports/observer.ts';
import type { Wal } from '../../src/ports/wal.ts';
import { commandEntryType, encodeCommand } from '../../src/server/keys/store/command.ts';
import { requestCodec, sizeCodec } from '../../src/server/keys/store/requests.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { openServer } from '../../src/server/serve/serve.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { durableWal } from '../../src/wal/durable.ts';
import type { GrowthKind, KeyNumbers, Opening } from './growth-requests.ts';

/** Long enough for any pause, because the benchmark is there to measure them. */
export const patience = { timeoutMs: 50_000 } as const;
const valueBytes = 100;

export interface GrowthStore {
  readonly node: KommanderNode;
  readonly wal: Wal;
  /** In one proposal. */
  put(numbers: KeyNumbers): Promise<unknown>;
  keyCount(): Promise<number>;
}

export const storeOpeners: Record<GrowthKind, (opening: Opening) => Promise<GrowthStore>> = {
  async typed({ nodeId, members, path }) {
    const machine = defineMachine({
      // V8 enlarges a Map in one step, which takes a second for four million entries. These 100
      // have different sizes, so that they do not all grow with the same command.
      initial: () => Array.from({ length: 100 }, () => new Map<string, string>()),
      apply(maps, pairs: readonly (readonly [string, string])[]) {
        for (const [key, value] of pairs)
          maps[Math.floor(Math.sqrt(Number(key.slice(-4))))]?.set(key, value);
      },
    });
    const wal = durableWal({ path });
    const node = await openNode({
      nodeId,
      listen: members[nodeId] ?? '',
      wal,
      transport: socketTransport(),
      discovery: staticDiscovery(members),
      stateMachine: machine,
      logger: reportErrors,
    });
    const partition = node.partition(1, machine);
    const pairOf = (key: string) => [key, key.padEnd(valueBytes, 'v')] as const;
    return {
      node,
      wal,
      put: (numbers) => partition.replicate(keysOf(numbers).map(pairOf), patience),
      keyCount: () =>
        partition.read((maps) => maps.reduce((sum, { size }) => sum + size, 0), patience),
    };
  },

  async server({ nodeId, members, http, path }) {
    const listed = Object.entries(members).map((member) => member.join('='));
    const flags = { nodeId, members: listed.join(), http, data: path, partitions: '1' };
    const options = readServeOptions({ flags, environment: {} });
    const { node, log } = await openServer(options, reportErrors);
    const value = new Uint8Array(valueBytes).fill(0x76);
    const entryOf = (key: string) => ({
      type: commandEntryType,
      data: encodeCommand({ operation: 'put', key, value, ifIndex: undefined }),
    });
    return {
      node,
      wal: log.wal,
      put: (numbers) => node.replicate(1, keysOf(numbers).map(entryOf), patience),
      async keyCount() {
        const { answer } = await node.query(1, encode(requestCodec, { kind: 'size' }), patience);
        return decode(sizeCodec, answer).keyCount;
      },
    };
  },
};

/** Of 13 bytes each. An odd factor gives every 32-bit number another key. */
function keysOf({ from, end }: KeyNumbers): string[] {
  return Array.from({ length: end - from }, (_, at) => {
    const scattered = Math.imul(from + at, 0x9e37_79b1) >>> 0;
    return `key${String(scattered).padStart(10, '0')}`;
  });
}

function reportErrors({ level, name, fields }: Parameters<Observer>[0]): void {
  if (level === 'error') console.error(name, fields);
}
