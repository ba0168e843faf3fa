// What an operator and a limited token can do with messages and workflows through the port.
// Slow: none of its cases is quick.
// Alone: its cluster would run beside the tests of other files.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { type Client, createClient, createToken } from '../../src/client/with-recipes.ts';
import { command, defineMachine, query } from '../../src/index.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { runCommand } from '../support/command-line.ts';
import { portCluster, portTokens, type RealNodes } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';

const byKey = { key: (key: string) => key };
let isBroken = true;
const mint = defineMachine({
  name: 'mint',
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    coin: command(byKey, (coins, key) => void coins.set(key, (coins.get(key) ?? 0) + 1)),
    press: command(byKey, (coins, key) => {
      if (isBroken) throw new Error('jammed');
      coins.set(key, 1);
    }),
    order: command(byKey, (_, key, context) => {
      context.send(mint.commands.press, key);
    }),
    plan: command(byKey, (_, key, context) => {
      for (let at = 0; at < 600; at++) context.setTimer(`${at}`, { afterMs: 0 }, 'press', key);
    }),
    melt: command({ key: ({ key }: { key: string; text: string }) => key }, () => assert.fail()),
    recall: command(byKey, (_, key, context) => {
      context.send(mint.commands.melt, { key, text: '"'.repeat(20_000) });
    }),
  },
  queries: { count: query(byKey, (coins, key) => coins.get(key)) },
});
const coining = defineWorkflow('coining', (flow) => flow.call('c', mint.commands.coin, 'eve'));
const writer = 'a-token-that-may-write-all-keys-and-sign';
const starter = 'the-token-that-starts-runs';
const reader = 'the-token-that-awaits-runs';

let cluster: RealNodes | undefined;
after(() => cluster?.[Symbol.asyncDispose]());
// Opened by the first test that runs, because `npm test` leaves all of them out.
async function opened(): Promise<RealNodes> {
  const tokens = [
    portTokens.full,
    `${writer} write=*`,
    `${starter} write=workflows:`,
    `${reader} write=workflows: read=*`,
  ];
  const machines = { mint, workflows: workflowMachine, jobs: recipeMachine };
  const options = { machines, http: { listen: '127.0.0.1:0', tokens } };
  cluster ??= await portCluster({ a: options });
  return cluster;
}

test('only a token with full access can work on runs, and so reach any command', async (t) => {
  const own = await opened();
  const clientWith = (token: string): Client => createClient({ urls: [own.url('a')], token });
  const open = (token: string): ReturnType<typeof openWorkflows> => {
    const flows = openWorkflows(clientWith(token));
    t.after(() => flows.close());
    return flows;
  };
  const signed = await createToken({ signWith: writer, service: 'workflows', write: '*' });
  for (const token of [writer, starter, signed]) {
    const service = clientWith(token).service<typeof workflowMachine>('workflows');
    const denied = { code: 'PERMISSION_DENIED', message: /needs a token with full access/ };
    const shard = 'workflows:0';
    await assert.rejects(
      service.take({ shard, workflows: ['coining'], count: 1, leaseMs: 1 }),
      denied,
    );
    await assert.rejects(
      service.save({ run: 'x', token: 1, changes: [], status: 'waiting' }),
      denied,
    );
  }
  await open(starter).start(coining, undefined, { id: '1' });
  open(portTokens.full).work([coining]);
  await open(reader).result(coining, '1');
  assert.equal(await own.node('a').service(mint).count('eve'), 1);

  const headers = { authorization: `Bearer ${portTokens.full}` };
  const document = await (await fetch(`${own.url('a')}/v1/openapi.json`, { headers })).text();
  assert.match(document, /workflows\/start/);
  assert.doesNotMatch(document, /workflows\/save/);
});

test('failed messages are listed, retried and removed as the finding says', async () => {
  const own = await opened();
  const coins = own.node('a').service(mint);
  const run = async (line: string, token = portTokens.full): Promise<string> => {
    const environment = { KOMMANDER_URL: own.url('a'), KOMMANDER_HTTP_TOKEN: token };
    const { stdout, stderr } = await runCommand(line.split(' '), environment);
    return stdout + stderr;
  };
  for (const key of ['ada', 'bob']) await coins.order(key, { waitForMessages: true });
  let advice = '';
  await until('the finding is there', async () => {
    const { findings } = await own.node('a').explain();
    advice = findings.find(({ cause }) => cause === 'messages-failed')?.nextStep ?? '';
    return advice !== '';
  });
  const table = await run(/`kommander (.*?)`/.exec(advice)?.[1] ?? '');
  assert.match(table, /press +ada +mint ada +COMMAND_FAILED +"ada"\n.*bob/);
  assert.doesNotMatch(table, /there may be more/);
  assert.match(await run('messages list mint --limit 1'), /there may be more/);
  const [ada, bob] = table.match(/^\w+-\S+/gm) ?? [];
  const json: unknown = JSON.parse(await run('messages list mint --limit 1 --output json'));
  assert.partialDeepStrictEqual(json, { messages: [{ id: ada, input: 'ada' }] });
  assert.match(await run(`messages remove mint ${ada}`, writer), /PERMISSION_DENIED/);
  isBroken = false;
  assert.equal(await run(`messages retry mint ${ada}`), '');
  assert.equal(await run(`messages remove mint ${bob}`), '');
  assert.match(await run(`messages retry mint ${bob}`), /no such failed message/);
  await until('it has run', async () => (await coins.count('ada')) === 1);
  assert.equal(await coins.count('bob'), undefined);
  for (const service of ['mint', 'jobs'])
    assert.equal(await run(`messages list ${service}`), 'no failed messages\n');
});

test('one command retries all timers and messages once, also if they fail again', async () => {
  const own = await opened();
  const node = own.node('a');
  const run = async (line: string): Promise<string> => {
    const environment = { KOMMANDER_URL: own.url('a'), KOMMANDER_HTTP_TOKEN: portTokens.full };
    const { stdout, stderr } = await runCommand(`messages ${line}`.split(' '), environment);
    return stdout + stderr;
  };
  isBroken = true;
  for (const key of ['joe', 'kim']) await node.service(mint).plan(key);
  await node.service(mint).order('lea', { waitForMessages: true });
  for (const staysBroken of [true, false]) {
    await until('all have failed', async () => {
      const findings = JSON.stringify((await node.explain()).findings);
      return /\b1200 kept/.test(findings) && /\b1 kept/.test(findings);
    });
    assert.match(await run('list mint'), /COMMAND_FAILED "Error: jammed"/);
    isBroken = staysBroken;
    assert.match(await run('retry mint --all'), /^retried 1201;/);
  }
  await until('the message has run', async () => (await node.service(mint).count('lea')) === 1);
  assert.equal(await run('list mint'), 'no failed messages\n');
  assert.match(await run('retry jobs --all'), /^retried 0;/);
  for (const line of ['retry mint', 'retry mint 1 --all'])
    assert.match(await run(line), /either an ID or --all/);
});

test('a list that was cut for its size says so beside the table, whose keys are whole', async () => {
  const own = await opened();
  const key = 'k'.repeat(100);
  // Each quote is stored as 8 characters, so the seventh message passes 1 MiB.
  for (let count = 0; count < 8; count++)
    await own.node('a').service(mint).recall(key, { waitForMessages: true });
  const environment = { KOMMANDER_URL: own.url('a'), KOMMANDER_HTTP_TOKEN: portTokens.full };
  const { stdout, stderr } = await runCommand(['messages', 'list', 'mint'], environment);
  const rows = stdout.trimEnd().split('\n').slice(1);
  assert.deepEqual(
    rows.map((row) => row.split(/ +/)[2]),
    Array(7).fill(key),
  );
  assert.match(stderr, /there may be more/);
});
