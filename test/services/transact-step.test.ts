// The step `transact`, or `check`, which includes it, precedes the first command that may be a
// transaction, and what it sets lasts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decode, encode } from '../../src/base/codec.ts';
import { hashEnd, keyRange } from '../../src/cluster/hash-ranges.ts';
import { command, defineMachine, type NodeOptions, restoreBackup } from '../../src/index.ts';
import {
  type Agenda,
  type LeaderStep,
  serviceStepCodec,
  serviceStepType,
} from '../../src/ports/service-steps.ts';
import type { ProposalInput, StateMachine } from '../../src/ports/state-machine.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { workflowMachine } from '../../src/workflows/index.ts';
import { backedUp, membersOf, restored } from '../support/backups.ts';
import { withEarlierRules } from '../support/earlier-steps.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';
import { sqliteReplica } from '../support/sqlite-replica.ts';

type Counts = Map<string, number>;
type Factory = () => StateMachine;

const byKey = { key: (key: string) => key };
const initial = (): Counts => new Map();
const add = (state: Counts, key: string): number => {
  state.set(key, (state.get(key) ?? 0) + 1);
  return state.get(key) ?? 0;
};
const commands = {
  add: command(byKey, add),
  fail: command(byKey, (state: Counts, key, { refuse }) => {
    add(state, key);
    refuse('NO');
  }),
  remind: command(byKey, (_state: Counts, key, context): void => {
    context.setTimer('t', { afterMs: 100 * electionMs }, counts.commands.add, key);
  }),
};
const counts = defineMachine({ initial, keyed: true, commands });
const secret = '0'.repeat(64);
/** Writes the entries of a cluster from before the step. */
const earlier = withEarlierRules(counts);

const idle = { commands: { add: command(byKey, () => {}) } };
const schema = 'CREATE TABLE t (k)';
const withKeys = defineMachine({ initial: sqlite({ schema, keys: { t: 'k' } }), ...idle });
const withoutKeys = defineMachine({ initial: sqlite({ schema }), ...idle });
const stateCodec = { encode: () => new Uint8Array(1), decode: initial };
const withCodec = defineMachine({ initial, stateCodec, ...idle });
const plain = defineMachine({ initial, apply: add });

const stepEntry = (step: LeaderStep): ProposalInput => ({
  type: serviceStepType,
  data: encode(serviceStepCodec, step),
});
const adding = (key: string): ProposalInput => counts.encode({ name: 'add', input: key });

/** The entries that each node has applied since its start: the kind of a step, or `write`. */
const applied = new WeakMap<NodeCluster, Map<string, string[]>>();

interface Start extends Partial<NodeOptions> {
  /** Runs before a step is applied. */
  readonly onStep?: (step: LeaderStep) => Promise<void> | undefined;
  /** Runs in each dry run. During the last one, the leader holds writes back. */
  readonly onDryRun?: () => void;
  /** Runs before `agenda` answers, as in another thread. */
  readonly onAgenda?: () => Promise<void>;
}

/** Gives a node the service within a raw machine, which notes the entries. */
function watched(cluster: NodeCluster, nodeId: string, service: Factory, start: Start = {}) {
  const { onStep, onAgenda, onDryRun, ...settings } = start;
  const kinds: string[] = [];
  applied.set(cluster, (applied.get(cluster) ?? new Map<string, string[]>()).set(nodeId, kinds));
  const stateMachine = (): StateMachine => {
    const machine = service();
    const agenda = (): Agenda => machine.agenda?.() as Agenda;
    return {
      ...machine,
      agenda: onAgenda
        ? () =>
            Promise.resolve(agenda()).then(async (facts) => {
              await onAgenda();
              return facts;
            })
        : agenda,
      async tryVersion(version, isLast, range) {
        onDryRun?.();
        await machine.tryVersion?.(version, isLast, range);
      },
      async apply(entries) {
        for (const { type, data } of entries) {
          const step = type === serviceStepType ? decode(serviceStepCodec, data) : undefined;
          if (step) await onStep?.(step);
          kinds.push(step?.kind ?? 'write');
        }
        return await machine.apply(entries);
      },
    };
  };
  return { stateMachine, ...settings };
}

async function deploy(cluster: NodeCluster, service: Factory, start?: Start): Promise<void> {
  for (const nodeId of cluster.nodeIds) if (cluster.seat(nodeId).node) await cluster.crash(nodeId);
  await cluster.drive(
    Promise.all(
      cluster.nodeIds.map((id) => cluster.begin(id, watched(cluster, id, service, start))),
    ),
  );
}

async function started(service: Factory, start?: Start, nodes = 3): Promise<NodeCluster> {
  const cluster = nodeCluster({ nodes });
  await deploy(cluster, service, start);
  return cluster;
}

const kindsOn = (cluster: NodeCluster, nodeId = 'a'): string =>
  applied.get(cluster)?.get(nodeId)?.join(' ') ?? '';
const submit = (cluster: NodeCluster, { type, data } = adding('k'), nodeId = 'a') =>
  cluster.node(nodeId).replicate(1, type, data);
const write = (...given: Parameters<typeof submit>) => given[0].drive(submit(...given));
const sleep = (cluster: NodeCluster, ms: number) =>
  new Promise<void>((resolve) => void cluster.time.setTimer(ms, resolve));

test('a new partition begins with the step', async () => {
  await using cluster = await started(counts);
  await write(cluster);
  assert.equal(kindsOn(cluster), 'check write');
});

test('a new partition of a held cluster begins with transact', async () => {
  await using cluster = await started(counts, { holdGeneration: 15 });
  await write(cluster);
  assert.equal(kindsOn(cluster), 'transact write');
});

test('every service of an application gets the step, unless it has only apply', async () => {
  const stageOf = async (service: Factory) => (await service().agenda?.())?._rules?.transact;
  for (const service of [counts, withKeys, withoutKeys, withCodec])
    assert.equal(await stageOf(service), 'lacking');
  for (const service of [plain, recipeMachine, workflowMachine])
    assert.equal(await stageOf(service as Factory), undefined);
});

for (const nodes of [1, 3])
  test(`on ${nodes} nodes, the step comes with the first write after an upgrade, and only once`, async () => {
    await using cluster = await started(earlier, {}, nodes);
    await write(cluster);
    assert.equal(kindsOn(cluster), 'journal write');
    await deploy(cluster, counts);
    await cluster.run(20 * electionMs);
    assert.equal(kindsOn(cluster), 'journal write');
    await cluster.drive(Promise.all(cluster.nodeIds.map((id) => submit(cluster, adding(id), id))));
    await deploy(cluster, counts);
    await cluster.run(20 * electionMs);
    await write(cluster);
    assert.equal(kindsOn(cluster), `journal write check${' write'.repeat(nodes + 1)}`);
  });

test("a single node's very first write after its upgrade follows the step", async () => {
  await using cluster = await started(earlier, {}, 1);
  await write(cluster);
  await deploy(cluster, counts);
  await write(cluster);
  assert.equal(kindsOn(cluster), 'journal write check write');
});

test('the first write does not wait for the step, and a step that is lost comes again', async () => {
  await using cluster = await started(earlier);
  await write(cluster);
  await deploy(cluster, counts);
  await cluster.run(10 * electionMs);
  await cluster.makeLeader('a');
  const lastIndex = () => cluster.node('a').status().partitions[1]?.lastIndex ?? 0;
  const before = lastIndex();
  cluster.isolate(['a']);
  const lost = submit(cluster).catch(() => {});
  await cluster.run(2);
  assert.equal(lastIndex(), before + 2);
  await cluster.run(10 * electionMs);
  await cluster.drive(lost);
  cluster.network.heal();
  await cluster.converge();
  await cluster.makeLeader('a');
  await write(cluster);
  assert.equal(kindsOn(cluster), 'journal write check write');
});

test('a timer fires only after the step', async () => {
  await using cluster = await started(earlier);
  await write(cluster, counts.encode({ name: 'remind', input: 'k' }));
  await deploy(cluster, counts);
  await cluster.run(110 * electionMs);
  assert.match(kindsOn(cluster), /^journal write \w+ check fire$/);
});

test('a migration runs only after the step', async () => {
  await using cluster = await started(earlier);
  await write(cluster);
  await deploy(
    cluster,
    defineMachine({ version: 2, previous: counts, initial, keyed: true, commands }),
  );
  await cluster.run(20 * electionMs);
  assert.equal(kindsOn(cluster), 'journal write check switch');
});

const afterPlain = defineMachine({ version: 2, previous: plain, initial, commands });
const nextAdding = afterPlain.encode({ name: 'add', input: 'k' });

/** A cluster whose switch is committed, and takes long to apply. */
async function switching(hasThread = false): Promise<NodeCluster> {
  const cluster = await started(plain);
  await write(cluster, plain.encode('k'));
  let isSwitching = false;
  await deploy(cluster, afterPlain, {
    onStep({ kind }) {
      isSwitching ||= kind === 'switch';
      return kind === 'switch' ? sleep(cluster, 8 * electionMs) : undefined;
    },
    ...(hasThread && { onAgenda: () => sleep(cluster, 30) }),
  });
  await cluster.until(() => isSwitching, 'the switch is being applied');
  return cluster;
}

for (const hasThread of [false, true])
  test(`after a version with apply, no write passes between switch and step${hasThread ? ', in a thread' : ''}`, async () => {
    await using cluster = await switching(hasThread);
    await write(cluster, nextAdding);
    assert.match(kindsOn(cluster), /write switch check write$/);
  });

test('nor does one under a leader that has inherited the switch', async () => {
  await using cluster = await switching();
  await cluster.run(20);
  const leader = await cluster.leader();
  await cluster.crash(leader);
  const heir = await cluster.leader();
  assert.doesNotMatch(kindsOn(cluster, heir), /switch/);
  await write(cluster, nextAdding, heir);
  assert.match(kindsOn(cluster, heir), /write switch check write$/);
});

test('a write that was queued with the switch follows the step', async () => {
  const migrate = (state: Counts): Counts => state;
  const next = defineMachine({ version: 2, previous: plain, migrate, initial, commands });
  await using cluster = await started(plain, {}, 1);
  await write(cluster, plain.encode('k'));
  const onDryRun = (): void => void submit(cluster, next.encode({ name: 'add', input: 'k' }));
  await deploy(cluster, next, { onDryRun });
  await cluster.run(10 * electionMs);
  assert.match(kindsOn(cluster), /write switch check write$/);
});

test('a partition that begins with its own entries of `initial` needs no further step', async () => {
  const tills = () => new Map(Array.from('abcdefgh', (key) => [key, 0]));
  const service = defineMachine({ initial: tills, keyed: true, commands });
  await using cluster = nodeCluster({ nodes: 1, partitions: 2 });
  await deploy(cluster, service);
  await cluster.run(10 * electionMs);
  const key = Array.from('abcdefgh').find((each) => cluster.node('a').partitionOf(each) === 1);
  await write(cluster, adding(key ?? assert.fail()));
  assert.equal(kindsOn(cluster), 'check check write');
});

for (const [age, service, kinds] of [
  ['from before the step gets it', earlier, /^(journal write )?check write$/],
  ['from after the step keeps it', counts, /^(check write )?write$/],
] as const)
  test(`a restored backup ${age} (slow)`, async (t) => {
    await using cluster = await started(service);
    await write(cluster);
    const { directory } = await backedUp(t, cluster, 'a');
    await using copy = await restored(directory, { settings: { stateMachine: counts } });
    await deploy(copy, counts);
    await copy.run(10 * electionMs);
    await write(copy);
    assert.match(kindsOn(copy), kinds);
  });

test('an empty partition of a read-only copy gets its first version (slow)', async (t) => {
  await using cluster = nodeCluster({ nodes: 1, machine: undefined });
  await cluster.openAll();
  await cluster.leader();
  const { directory } = await backedUp(t, cluster, 'a');
  await using copy = nodeCluster({ nodes: 1, seed: 2 });
  const wal = copy.seat('a').disk.attach(systemClock);
  await restoreBackup({ directory, readOnly: true, wal, nodeId: 'a', members: membersOf(copy) });
  await deploy(copy, counts);
  await copy.run(10 * electionMs);
  assert.equal(kindsOn(copy), 'check');
});

const lower = keyRange({ fromHash: 0, endHash: hashEnd / 2 }, 'key');
const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');

for (const [store, service] of Object.entries({ memory: counts, SQLite: withKeys }))
  test(`in ${store}, the step outlasts snapshots, splits and merges`, async () => {
    await using replicas = new AsyncDisposableStack();
    async function after(kind?: 'journal' | 'transact'): Promise<Required<StateMachine>> {
      const { machine } = replicas.use(sqliteReplica(service as never));
      const place = { partitionId: 1, index: 1, term: 1, timestamp: 0, restored: false };
      if (kind) await machine.apply([{ ...place, ...stepEntry({ kind, version: 1, secret }) }]);
      return machine;
    }
    const has = async (machine: Required<StateMachine>) =>
      (await machine.agenda())._rules?.transact === 'applied';
    const dataOf = async (pieces: ReturnType<Required<StateMachine>['snapshot']>) =>
      snapshotDataOf(await bytesOfSnapshot(await pieces));

    const [whole, copy, part] = [await after('transact'), await after(), await after()];
    await copy.restore(await dataOf(whole.snapshot()));
    await part.restore(await dataOf(whole.snapshotRange(upper)));
    await whole.restoreRange(upper, undefined);
    for (const machine of [whole, copy, part]) assert.ok(await has(machine));

    const kinds = [undefined, 'journal', 'transact'] as const;
    for (const targetKind of kinds)
      for (const sourceKind of kinds) {
        const [target, source] = [await after(targetKind), await after(sourceKind)];
        await target.restoreRange(lower, await dataOf(source.snapshot()), 9);
        const isWanted = [targetKind, sourceKind].includes('transact');
        assert.equal(await has(target), isWanted, `${targetKind} takes ${sourceKind}`);
      }
  });

test('a replica with the code of a first version with apply begins as its leader does', async () => {
  const machine = defineMachine({ version: 2, previous: plain, initial, commands })();
  const place = { partitionId: 1, index: 1, term: 1, timestamp: 0, restored: false };
  await machine.apply([{ ...place, ...stepEntry({ kind: 'transact', version: 2, secret }) }]);
  const { version, _rules } = (await machine.agenda?.()) ?? {};
  assert.deepEqual([version, _rules?.transact], [2, 'applied']);
});
