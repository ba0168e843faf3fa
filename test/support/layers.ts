// The layers of one node, built as at a start, for the tests of their parts. Nothing runs: there is
// no timer, the virtual clock stands still, and the frames that the node sends are only collected.

import { must } from '../../src/base/assert.ts';
import { ownGeneration } from '../../src/base/release.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { buildLayers } from '../../src/node/build-layers.ts';
import { firstStateOf } from '../../src/node/control/joining/first-state.ts';
import type { Layers } from '../../src/node/layers.ts';
import { tryNoteConnected } from '../../src/node/peers/contact.ts';
import { newPresence } from '../../src/node/presence.ts';
import type { NodeOptions } from '../../src/node/shared/api/options.ts';
import { enterState } from '../../src/node/shared/lifecycle.ts';
import { checkOptions } from '../../src/node/shared/options.ts';
import type { ObservedEvent } from '../../src/ports/observer.ts';
import type { FrameItem, Lane, NodeId, Transport } from '../../src/ports/transport.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { memoryWal } from '../../src/wal/memory.ts';

export interface IdleNode {
  readonly host: Layers;
  /** The items of the frames that the transport was given. */
  readonly sent: { readonly peer: NodeId; readonly lane: Lane; readonly item: FrameItem }[];
  readonly observed: ObservedEvent[];
}

/**
 * A running node: by default "a" of the members a, b and c, which have the replica ids 1, 2 and 3.
 */
export async function layersOf(given: Partial<NodeOptions> = {}): Promise<IdleNode> {
  const sent: IdleNode['sent'] = [];
  const observed: ObservedEvent[] = [];
  const transport: Transport = {
    open: async () => 'a:1',
    setPeer() {},
    send(peer, lane, { items }) {
      sent.push(...items.map((item) => ({ peer, lane, item })));
      return true;
    },
    close: async () => {},
  };
  const adapters = { transport, wal: memoryWal(), discovery: staticDiscovery({ a: 'a:1' }) };
  const settings = checkOptions({
    nodeId: 'a',
    listen: 'a:1',
    members: ['a', 'b', 'c'],
    seed: 1,
    clock: virtualClock(),
    logger: (event) => void observed.push(event),
    ...adapters,
    ...given,
  });
  const contents = await adapters.wal.open();
  const first = firstStateOf(settings, must(settings.members, 'the members are listed'), contents);
  const host = await buildLayers(newPresence(settings, adapters), adapters.wal, {
    first: must('genesis' in first ? first : undefined, 'listed members need no search'),
    contents,
    trace: undefined,
    keepAlive: undefined,
  });
  host.cluster.genesis.isComplete = true;
  enterState(host.node, 'running');
  return { host, sent, observed };
}

/** Makes a member a connected peer that takes calls. */
export function connect({ peers, cluster }: Layers, peer: NodeId): void {
  const release = { generation: ownGeneration, holdGeneration: ownGeneration };
  tryNoteConnected(peers, peer);
  const record = must(peers.table.get(peer), 'only a member is connected');
  const replicaId = must(peers.replicaIds.get(peer), 'a member has an id');
  const nonce = cluster.genesis.admissions.get(peer)?.nonce ?? `directory of ${peer}`;
  cluster.genesis.admissions.set(peer, { nonce, replicaId });
  record.gossipedDirectory = { startId: undefined, nonce };
  record.gossipedVersions = { ...release, rosterVersion: 0, mapVersion: 0 };
}
