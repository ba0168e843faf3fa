// A query knows its caller wherever it runs, and callers share no answer that depends on it.
// Slow: it has real nodes, a worker thread and reader processes.

import assert from 'node:assert/strict';
import { after, type TestContext, test } from 'node:test';
import { createClient, createToken } from '../../../src/client/with-recipes.ts';
import { fullCaller } from '../../../src/http/caller.ts';
import {
  authorizeCall,
  checkAuthorized,
  serveServices,
} from '../../../src/http/services/access.ts';
import * as library from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { portCluster } from '../../support/real-nodes.ts';
import { fullToken } from './support.ts';

let runCount = 0;

function boardsOf({ command, defineMachine, query, unchecked }: typeof library) {
  const open = { public: true } as const;
  return defineMachine({
    initial: () => ({ count: 0, owner: '' }),
    commands: {
      add: command(open, (state) => ++state.count),
      own: command({ input: unchecked<string>() }, (state, owner) => (state.owner = owner)),
    },
    queries: {
      mine: query(open, ({ count }, _, { caller }) => `${caller} ${count}`),
      echo: query({ ...open, input: unchecked<object>() }, (_, __, { caller }) => caller),
      parts: query({ ...open, combine: (all) => all.join() }, (_, __, { caller }) => caller),
      count: query(open, ({ count }) => {
        runCount += 1;
        return count;
      }),
      board: query(open, ({ count, owner }, _, context) => {
        try {
          if (owner === '' || { ...context }.caller === owner) return count;
        } catch {
          return 'caught';
        }
        return context.refuse('PRIVATE');
      }),
    },
    publicEvents: ['added'],
  });
}

const boards = boardsOf(library);
const reports = library.defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE unused (id)' }),
  commands: { begin: () => {} },
  queries: {
    slow: (db: Database, _: void, context) => {
      const numbers =
        'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1e6)';
      const count = db.get<{ n: number }>(`${numbers} SELECT count(*) AS n FROM n`)?.n;
      return `${context.caller} ${count}`;
    },
  },
});

const warnings: string[] = [];
const logger = ({ name }: library.ObservedEvent): void => {
  if (/bug|option/.test(name)) warnings.push(name);
};
const http = { listen: '127.0.0.1:0', tokens: [fullToken] };
const options = { machines: { boards, reports }, logger, http };
const cluster = await portCluster({ a: options, b: options });
const threaded = await portCluster({ c: { ...options, worker: true } });
after(() => Promise.all([cluster[Symbol.asyncDispose](), threaded[Symbol.asyncDispose]()]));
const a = cluster.node('a');
await Promise.all([a.service(boards).add(), a.service(reports).begin()]);
const partitions = [a.partitionOf('', boards), a.partitionOf('', reports)];
await a.setMembers({ b: 'none' }, { partitions });

const nodes = {
  'with a replica': a,
  'without a replica': cluster.node('b'),
  'in a worker thread': threaded.node('c'),
};
const callers = ['ada', 'bob', 'all', 'nobody', undefined];

async function clientOf(t: TestContext, node: library.KommanderNode, id: string | undefined) {
  const claims = { signWith: fullToken, service: 'boards', read: '*' } as const;
  const token = await createToken({ ...claims, ...(id && { id }) });
  const client = createClient({ urls: [node.http?.url ?? ''], token });
  t.after(() => client.close());
  return { client, token, service: client.service<typeof boards>('boards') };
}

function nextOf(all: readonly AsyncIterator<unknown>[]): Promise<unknown[]> {
  return Promise.all(all.map(async (each) => (await each.next()).value as unknown));
}

for (const [where, node] of Object.entries(nodes)) {
  const service = node.service(boards);

  test(`a query knows its caller on a node ${where}`, async (t) => {
    const count = await service.add();
    const ask = async (caller: string | undefined): Promise<void> => {
      const { client, token, service: remote } = await clientOf(t, node, caller);
      const init = { method: 'POST', headers: { authorization: `Bearer ${token}` } };
      const subscriptions = [
        node.subscribe(boards, { from: { query: 'mine', caller } }),
        client.subscribe<typeof boards, 'mine'>('boards', { from: { query: 'mine' } }),
      ];
      const states = (await nextOf(subscriptions)) as { state: { answer: string } }[];
      for (const each of subscriptions) await each.return();
      const answers = await Promise.all([
        service.mine(undefined, { caller }),
        ...[remote.mine(), remote.mine()],
        (await fetch(`${node.http?.url}/v1/services/boards/mine`, init)).json(),
      ]);
      assert.deepEqual(
        new Set([...answers, ...states.map(({ state }) => state.answer)]),
        new Set([`${caller} ${count}`]),
      );
      assert.equal(await service.echo({ caller: 'eve' }, { caller }), caller);
      assert.equal(await remote.parts(), caller ?? '');
    };
    await Promise.all(callers.map(ask));
    const slow = await node.service(reports).slow(undefined, { caller: 'ada' });
    assert.equal(slow, 'ada 1000000');
    const anonymous = await service.mine();
    assert.deepEqual(await service.mine(undefined, { caller: '' }), anonymous);
    for await (const answer of service.mine.live(undefined, { caller: '' })) {
      assert.deepEqual(answer, anonymous);
      break;
    }
    const caller = 'a'.repeat(256);
    await assert.rejects(service.mine(undefined, { caller }), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(service.mine.live(undefined, { caller }).next(), /caller/);
    await assert.rejects(
      node.subscribe(boards, { from: { query: 'mine', caller: '' } }).next(),
      /caller/,
    );
    assert.deepEqual(warnings, []);
  });

  test(`each caller has a live answer of its own on a node ${where}`, async (t) => {
    const clients = await Promise.all(callers.map((id) => clientOf(t, node, id)));
    const readers = [
      ...callers.map((caller) => service.mine.live(undefined, { caller })),
      ...clients.map((each) => each.service.mine.live()),
    ];
    t.after(() => Promise.all(readers.map((each) => each.return())));
    for (const _ of [1, 2]) {
      const count = await service.add();
      const expected = [...callers, ...callers].map((caller) => `${caller} ${count}`);
      assert.deepEqual(await nextOf(readers), expected);
    }
  });

  test(`callers share a live answer until it depends on them, on a node ${where}`, async (t) => {
    await service.own('');
    const counts = callers.map((caller) => service.count.live(undefined, { caller }));
    const ada = service.board.live(undefined, { caller: 'ada' });
    const bob = service.board.live(undefined, { caller: 'bob' });
    t.after(() => Promise.all([...counts, ada, bob].map((each) => each.return())));
    await nextOf([...counts, ada, bob]);
    runCount = 0;
    await Promise.all([nextOf([...counts, ada, bob]), service.add()]);
    assert.ok(runCount < callers.length, `${runCount} runs`);
    await service.own('ada');
    const count = await service.add();
    await assert.rejects(bob.next(), { details: { refusal: 'PRIVATE', query: 'board' } });
    assert.equal((await ada.next()).value, count);
  });
}

test("a stream whose credentials come to name another caller gets no more of the first one's answers", async () => {
  const reader = a.service(boards).mine.live();
  await reader.next();
  await reader.return();
  const served = { node: a, namedMachines: { boards } };
  const service = serveServices(served as never, undefined as never).services.get('boards');
  const askAsBob = async (name: string): Promise<void> => {
    const call = { name, rawInput: undefined };
    const admitted = await authorizeCall(service as never, { ...fullCaller, id: 'ada' }, call);
    await checkAuthorized({ ...admitted, caller: { ...fullCaller, id: 'bob' } });
  };
  await askAsBob('count');
  await assert.rejects(askAsBob('mine'), { code: 'PERMISSION_DENIED' });
});
