// The library's own simulation: the key-value machine under a profile's faults. The seed also draws
// the numbers of nodes, partitions, keys and clients, where the machines keep their state, and the
// mix of operations. Some bugs need few keys and many readers, others long logs, and others large
// entries that travel one by one.

import { keyRoutings } from '../../src/base/node-limits.ts';
import {
  type KeyValueInput,
  type KeyValueOutput,
  keyValueModel,
} from '../../src/testing/linearizability/models.ts';
import {
  type KeyValueMachine,
  keyValueMachine,
  keyValueWorkload,
} from '../../src/testing/simulation/clients/key-value-workload.ts';
import {
  oneOf,
  randomStreamOf,
  type SimulationOptions,
} from '../../src/testing/simulation/plan/options.ts';
import type { ProfileName } from '../../src/testing/simulation/plan/profiles.ts';

export type KeyValueSimulation = SimulationOptions<KeyValueInput, KeyValueOutput, KeyValueMachine>;

/** The options of a run of `profile` with this seed. `over` replaces single options. */
export function keyValueProof(
  seed: number,
  profile: ProfileName,
  over: Partial<KeyValueSimulation> = {},
): KeyValueSimulation {
  if (profile === 'ranges' || profile === 'elastic' || profile === 'named')
    return { ...rangesProof(seed, profile), ...over };
  if (profile === 'spikes') return { ...rangesProof(seed, 'ranges'), faults: 'spikes', ...over };
  if (profile === 'stores')
    return { ...rangesProof(seed, 'ranges'), faults: 'stores', machines: 'onDisk', ...over };
  if (profile === 'standbys') return { ...standbysProof(seed, over), ...over };
  if (profile === 'dozens') return { ...dozensProof(seed), ...over };
  if (profile === 'everything') return { ...everythingProof(seed), ...over };
  if (profile === 'shortcuts') return keyValueProof(seed, 'quick', { ...busyLeaders(), ...over });
  const random = randomStreamOf(seed, 'proof');
  // A fleet spends its steps on changes of the members rather than on clients and heartbeats.
  const isFleet = profile === 'fleet';
  const isIdle = profile === 'idle';
  const nodes = oneOf(random, isFleet ? [4, 5, 7] : [3, 3, 5, 5, 7]);
  // One partition under many writers of large values: its log is long, and every entry is a message
  // of its own.
  const isHeavy = random.below(4) === 0 && !isFleet && !isIdle;
  // Entries that travel one by one reach a quorum one by one.
  const isApart = profile === 'moments';
  const partitions = isHeavy ? 1 : oneOf(random, isFleet ? [1, 1, 2] : [1, 2, 4]);
  const clients = isHeavy ? 32 : oneOf(random, isFleet || isIdle ? [1, 2, 4] : [4, 8, 16]);
  const workload = keyValueWorkload({
    partitions,
    keys: oneOf(random, [1, 3, 8]),
    readPercent: isHeavy ? 10 : oneOf(random, [10, 35, 60]),
    largePercent: isHeavy || isApart ? 95 : oneOf(random, [2, 2, 30]),
  });
  // A separate stream leaves all other draws of a seed unchanged.
  const drawn = oneOf(randomStreamOf(seed, 'machines'), [
    'inMemory',
    'inMemory',
    'onDisk',
    'onDisk',
    'mixed',
    'none',
  ] as const);
  const { machines = drawn } = over;
  return {
    seed,
    nodes,
    partitions,
    clients,
    faults: profile,
    durationMs: profile === 'quick' ? 10_000 : 60_000,
    stateMachine: keyValueMachine,
    machines,
    workload,
    ...(isApart ? { settings: { appendBytesMax: 1_024 } } : {}),
    ...(isFleet ? { settings: { tickMs: 40, electionTicks: 6, heartbeatTicks: 2 } } : {}),
    ...(machines === 'none' ? {} : { model: keyValueModel() }),
    ...over,
  };
}

/** One partition gets all calls. A leader holds nothing back with a shorter election timeout. */
function busyLeaders(): Partial<KeyValueSimulation> {
  return {
    faults: 'shortcuts',
    nodes: 5,
    partitions: 1,
    clients: 2,
    workload: keyValueWorkload({ partitions: 1, keys: 8, readPercent: 30, largePercent: 2 }),
    settings: { tickMs: 25, electionTicks: 10, heartbeatTicks: 1 },
  };
}

/** One seed in so many has over 256 partitions. Its run is short, since each step costs more. */
const manyPartitionsOneIn = 16;

function everythingProof(seed: number): KeyValueSimulation {
  const random = randomStreamOf(seed, 'everything');
  const proof = rangesProof(seed, 'everything');
  const hasMany = seed % manyPartitionsOneIn === 0;
  return {
    ...proof,
    nodes: hasMany ? 4 : oneOf(random, [4, 5, 6]),
    partitions: hasMany ? 260 : oneOf(random, [3, 4, 5]),
    clients: oneOf(random, [2, 4, 8]),
    durationMs: hasMany ? 12_000 : 40_000,
    settings: {
      ...proof.settings,
      tickMs: 40,
      // A follower must lack more entries than the leader sends at once.
      appendBytesMax: oneOf(random, [1_024, 4_096]),
      inflightBytesMax: 4_096,
      // At the end, every node follows the feeds of all partitions at once.
      ...(hasMany && { queuedEntriesMax: 1_024 }),
    },
  };
}

/** Long ticks, because the heartbeats between all pairs of nodes take most of the steps. */
function dozensProof(seed: number): KeyValueSimulation {
  const proof = rangesProof(seed, 'dozens');
  const partitions = oneOf(randomStreamOf(seed, 'dozens'), [6, 12, 24]);
  const settings = { ...proof.settings, tickMs: 50, electionTicks: 10, heartbeatTicks: 3 };
  return { ...proof, nodes: 24, partitions, durationMs: 12_000, settings };
}

/** Short election timeouts, so that members are removed, and their hosts used again, in the run. */
function standbysProof(
  seed: number,
  { machines }: Partial<KeyValueSimulation>,
): KeyValueSimulation {
  const proof = rangesProof(seed, 'standbys');
  const settings = { ...proof.settings, tickMs: 10, electionTicks: 6 };
  const { model, ...rest } = { ...proof, nodes: 7, clients: 2, durationMs: 45_000, settings };
  if (machines !== 'none') return { ...rest, ...(model && { model }) };
  // Without state machines the partitions stay as they are, and operations name them.
  return {
    ...rest,
    workload: keyValueWorkload({
      partitions: rest.partitions ?? 1,
      keys: 3,
      readPercent: 20,
      largePercent: 2,
    }),
  };
}

function rangesProof(seed: number, profile: ProfileName): KeyValueSimulation {
  const random = randomStreamOf(seed, 'proof');
  const keyRouting = oneOf(random, keyRoutings);
  return {
    seed,
    nodes: oneOf(random, profile === 'elastic' || profile === 'named' ? [4, 5, 6] : [3, 4, 5]),
    partitions: oneOf(random, [1, 2, 3]),
    clients: oneOf(random, [1, 4, 8]),
    faults: profile,
    durationMs: 20_000,
    stateMachine: keyValueMachine,
    machines: oneOf(random, ['inMemory', 'onDisk', 'mixed'] as const),
    workload: keyValueWorkload({
      // Here this is only the number of key prefixes. With few prefixes, some partitions get no
      // writes.
      partitions: oneOf(random, [3, 16]),
      // The keys of a batch must have one hash.
      keys: keyRouting === 'prefix' ? 3 : 1,
      readPercent: oneOf(random, [20, 50]),
      largePercent: oneOf(random, [2, 2, 30]),
    }),
    settings: {
      keyRouting,
      tickMs: oneOf(random, [20, 40]),
      electionTicks: oneOf(random, [6, 10]),
      heartbeatTicks: 2,
    },
    model: keyValueModel(),
  };
}
