// Rows whose keys belong to another partition: no migration makes them, `explain` names those that
// an earlier release has made, and no split or merge deletes them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import { command, defineMachine, query, type StateMachine } from '../../../src/index.ts';
import { strandedReportsMax } from '../../../src/node/api/diagnosis/stranded-rules.ts';
import { versionsTopic } from '../../../src/node/replica/services/steps/survey.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

type Table = 'accounts' | 'emails';
type Maps = Record<Table, Map<string, string>>;

interface Keeping {
  readonly definition: object;
  readonly migrations: Record<'copy' | 'keep' | 'repair', unknown>;
  put(state: never, key: string, value: string): unknown;
  keysOf(state: never, table: Table): string[];
}

const keepings: Record<string, Keeping> = {
  'in memory': {
    definition: { initial: () => ({ accounts: new Map(), emails: new Map() }), keyed: true },
    migrations: {
      copy({ accounts, emails }: Maps) {
        for (const [id, email] of accounts) emails.set(email, id);
      },
      keep: ({ accounts, emails }: Maps) => ({ accounts, emails: new Map(emails) }),
      repair: ({ emails }: Maps) => emails.clear(),
    },
    put: ({ accounts }: Maps, key, value) => void accounts.set(key, value),
    keysOf: (state: Maps, table) => [...state[table].keys()],
  },
  'in SQLite': {
    definition: {
      initial: sqlite({
        schema: 'CREATE TABLE accounts (key, value); CREATE TABLE emails (key, value)',
        keys: { accounts: 'key', emails: 'key' },
      }),
    },
    migrations: {
      copy: 'INSERT INTO emails SELECT value, key FROM accounts',
      keep: 'UPDATE emails SET key = key',
      repair: 'DELETE FROM emails',
    },
    put: (db: Database, ...row) => void db.run('INSERT INTO accounts VALUES (?, ?)', ...row),
    keysOf: (db: Database, table) =>
      db.all<{ key: string }>(`SELECT key FROM ${table}`).map(({ key }) => key),
  },
};

function versionAfter(keeping: Keeping, previous?: Service, more: object = {}) {
  const initial = (): object => ({});
  const version = ((previous?.definition as { version?: number })?.version ?? 0) + 1;
  return defineMachine({
    initial,
    version,
    ...keeping.definition,
    ...(previous && { previous: previous as never }),
    ...more,
    commands: {
      open: command({ key: (id: string) => id }, (state: object, id) =>
        keeping.put(state as never, id, `${id}@example.com`),
      ),
    },
    queries: {
      count: query(
        { combine: (parts: number[]) => parts.reduce((sum, part) => sum + part) },
        (state: object, table: Table) => keeping.keysOf(state as never, table).length,
      ),
      hasEmail: query({ key: (email: string) => email }, (state: object, email) =>
        keeping.keysOf(state as never, 'emails').includes(email),
      ),
    },
  });
}
type Service = { (): StateMachine; readonly definition: object };

const ids = Array.from({ length: 20 }, (_, at) => `account ${at}`);

async function filled(
  first: ReturnType<typeof versionAfter>,
  partitions: number,
): Promise<NodeCluster> {
  const cluster = nodeCluster({ partitions, settings: { stateMachine: first } });
  await cluster.openAll();
  await cluster.drive(Promise.all(ids.map((id) => cluster.node('a').service(first).open(id))));
  return cluster;
}

async function deploy(cluster: NodeCluster, stateMachine: () => StateMachine): Promise<void> {
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId, { stateMachine });
  await cluster.run(15 * electionMs);
}

function versionsIn(cluster: NodeCluster): unknown[] {
  const { partitions } = cluster.node('a').status();
  return partitions.flatMap(({ machineVersion }) => machineVersion ?? []);
}

async function findingsOf(cluster: NodeCluster, cause?: string): Promise<string> {
  const { findings } = await cluster.drive(cluster.node('b').explain());
  return JSON.stringify(findings.filter((each) => cause === undefined || each.cause === cause));
}

/** As an earlier release runs it: its dry run knows no range. */
function unchecked(service: Service): () => StateMachine {
  return () => {
    const machine = service();
    const tryVersion = machine.tryVersion?.bind(machine);
    return Object.assign(machine, { tryVersion: (version: number) => tryVersion?.(version) });
  };
}

for (const [where, keeping] of Object.entries(keepings)) {
  const first = versionAfter(keeping);
  const second = versionAfter(keeping, first, { migrate: keeping.migrations.copy });

  test(`${where}, a migration that copies rows under other keys waits for one partition (slow)`, async () => {
    await using cluster = await filled(first, 2);
    await deploy(cluster, second);
    assert.deepEqual(versionsIn(cluster), [1, 1]);
    assert.match(await findingsOf(cluster), /would leave \d+ rows of .*emails.* Merge the service/);
    const node = cluster.node('a');
    await cluster.drive(node.mergePartitions(1, 2));
    await cluster.run(5 * electionMs);
    assert.deepEqual(versionsIn(cluster), [2]);
    await cluster.drive(node.splitPartition(1));
    for (const id of ids)
      assert.ok(await cluster.drive(node.service(second).hasEmail(`${id}@example.com`)));
  });

  test(`${where}, stranded rows are named, survive, and can be repaired (slow)`, async () => {
    await using cluster = await filled(first, 2);
    assert.equal(await findingsOf(cluster, 'rows-stranded'), '[]');
    await deploy(cluster, unchecked(second));
    assert.match(
      await findingsOf(cluster, 'rows-stranded'),
      /partition 1: \d+ rows of .*emails.*partition 2: /,
    );
    const node = cluster.node('a');
    await cluster.drive(node.splitPartition(1));
    const refusal = await cluster.driveFailure(node.mergePartitions(3, 2));
    assert.equal(refusal.code, 'PARTITION_REFUSED');
    assert.match(refusal.message, /could delete them: \d+ rows? of "emails"/);
    assert.equal(await cluster.drive(node.service(second).count('emails')), ids.length);

    const third = versionAfter(keeping, second, { migrate: keeping.migrations.keep });
    await deploy(cluster, third);
    assert.deepEqual(versionsIn(cluster), [3, 3, 3]);
    await deploy(cluster, versionAfter(keeping, third, { migrate: keeping.migrations.repair }));
    assert.equal(await findingsOf(cluster, 'rows-stranded'), '[]');
    await cluster.drive(cluster.node('a').mergePartitions(3, 2));
  });

  test(`${where}, a merge that was not checked logs the rows that it deletes (slow)`, async () => {
    await using cluster = await filled(first, 2);
    await deploy(cluster, () => Object.assign(unchecked(second)(), { _strandedRows: undefined }));
    const node = cluster.node('a');
    await cluster.drive(node.mergePartitions(1, 2));
    const leftCount = await cluster.drive(node.service(second).count('emails'));
    const logged = cluster
      .seat('a')
      .observed.filter(({ name }) => name === 'stranded-rows-deleted');
    assert.deepEqual(
      logged.map(({ fields }) => fields?.count),
      [ids.length - leftCount],
    );
  });
}

const inMemory = keepings['in memory'] as Keeping;

test('an entry of the initial state is not stranded, also if a migration adds it (slow)', async () => {
  const first = versionAfter(inMemory);
  await using cluster = await filled(first, 4);
  const migrate = ({ accounts }: Maps): void => void accounts.set('bank', '');
  await deploy(cluster, versionAfter(inMemory, first, { migrate }));
  assert.match(await findingsOf(cluster), /would leave 1 row/);
  const initial = (): Maps => ({ accounts: new Map([['bank', '']]), emails: new Map() });
  const seeded = versionAfter(inMemory, first, { initial, migrate });
  await deploy(cluster, seeded);
  assert.deepEqual(versionsIn(cluster), [2, 2, 2, 2]);
  assert.equal(await findingsOf(cluster, 'rows-stranded'), '[]');
  const node = cluster.node('a');
  for (const id of [2, 3, 4]) await cluster.drive(node.mergePartitions(1, id));
  assert.equal(await cluster.drive(node.service(seeded).count('accounts')), ids.length + 1);
  assert.ok(!cluster.seat('a').observed.some(({ name }) => name === 'stranded-rows-deleted'));
});

test('a state in memory that becomes keyed is checked without a migration (slow)', async () => {
  const put = ({ accounts }: Maps, _key: string, email: string): void =>
    void accounts.set(email, '');
  const first = versionAfter({ ...inMemory, put }, undefined, { keyed: undefined });
  await using cluster = await filled(first, 2);
  await deploy(cluster, versionAfter(inMemory, first));
  assert.deepEqual(versionsIn(cluster), [1, 1]);
});

test('a merge waits for a long count, while writes continue (slow)', async () => {
  const first = versionAfter(inMemory);
  await using cluster = await filled(first, 2);
  let countCount = 0;
  const _strandedRows = async () => {
    countCount += 1;
    await cluster.node('a').service(first).open(`later ${countCount}`);
    await sleep(cluster.time, 20 * electionMs);
    return [{ table: '', count: 1 }];
  };
  await deploy(cluster, () => Object.assign(first(), { _strandedRows }));
  const merging = cluster.node('b').mergePartitions(1, 2);
  for (const id of ids)
    await cluster.drive(
      Promise.race([merging.catch(() => {}), cluster.node('a').service(first).open(id)]),
    );
  assert.match((await cluster.driveFailure(merging)).message, /1 row of the state/);
  assert.equal(countCount, 1);
});

test('explain names a bounded number of partitions and tables, and rests between counts (slow)', async () => {
  const first = versionAfter(inMemory);
  const tables = Array.from({ length: 17 }, (_, at) => ({ table: `t${at}`, count: at + 1 }));
  let countCount = 0;
  const _strandedRows = async () => {
    countCount += 1;
    await sleep(cluster.time, 10);
    return tables;
  };
  const stateMachine = (): StateMachine => Object.assign(first(), { _strandedRows });
  const partitions = strandedReportsMax + 1;
  await using cluster = nodeCluster({ nodes: 1, partitions, settings: { stateMachine } });
  await cluster.openAll();
  await cluster.run(5 * electionMs);
  const node = cluster.node('a');
  const { findings } = await cluster.drive(node.explain());
  const finding = findings.find(({ cause }) => cause === 'rows-stranded');
  assert.equal(finding?.partitionCount, strandedReportsMax);
  assert.match(finding.evidence[0] ?? '', /^partition 1: 17 rows of "t16", .* 2 rows of "t1"$/);

  // A replica is counted again only if it has changed, and has rested since its last count.
  const countsAfterWrite = async (): Promise<number> => {
    countCount = 0;
    await cluster.drive(node.service(first).open('again'));
    await cluster.drive(node.explain());
    return countCount;
  };
  await cluster.run(2 * electionMs);
  assert.deepEqual([await countsAfterWrite(), await countsAfterWrite()], [1, 0]);
});

// After the dry runs, the leader asks all members for their versions. One answer, in each round a
// later one, arrives only after a split.
test('no switch relies on a dry run from before a split (slow)', async (t) => {
  const first = versionAfter(inMemory);
  const second = versionAfter(inMemory, first, { migrate: inMemory.migrations.copy });
  const answer = Reflect.get(versionsTopic, 'answer');
  for (let lateAt = 1; lateAt <= 6; lateAt++) {
    await using cluster = await filled(first, 1);
    let splitting: Promise<unknown> | undefined;
    let [dryRunCount, answerCount] = [0, 0];
    t.mock.restoreAll();
    t.mock.method(versionsTopic, 'answer', async (...given: Parameters<typeof answer>) => {
      const facts = await answer(...given);
      if (dryRunCount >= cluster.nodeIds.length && ++answerCount === lateAt) {
        splitting = cluster.node('a').splitPartition(1);
        await splitting;
      }
      return facts;
    });
    const stateMachine = (): StateMachine => {
      const machine = second();
      const tryVersion = machine.tryVersion?.bind(machine);
      const agenda = machine.agenda?.bind(machine);
      machine.tryVersion = async (...given) => {
        await tryVersion?.(...given);
        dryRunCount += 1;
      };
      // As for a migration that is too long for a final dry run.
      machine.agenda = async () => {
        const { _migrations, ...rest } = (await agenda?.()) ?? assert.fail('it has an agenda');
        return {
          ...rest,
          ...(_migrations && { _migrations: { ..._migrations, canFail: [false] } }),
        };
      };
      return machine;
    };
    await deploy(cluster, stateMachine);
    await cluster.drive(splitting ?? assert.fail('there was no split'));
    assert.equal(await findingsOf(cluster, 'rows-stranded'), '[]', `with answer ${lateAt}`);
  }
});
