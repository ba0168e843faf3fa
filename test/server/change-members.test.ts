// `kommander members` and the commands below it, as a user types them, against three servers and
// against an old one.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { entryFile, type Outcome, runCommand } from '../support/command-line.ts';
import { realNodes } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';

/** What a command prints, without the spaces that align it. */
function lines({ code, stdout, stderr }: Outcome): string[] {
  assert.equal(code, 0, stderr);
  return stdout.trimEnd().replaceAll(/ {2,}/g, ' | ').split('\n');
}

const columns = 'partition | step | voters then | learners then';

test('the members of all partitions are changed and shown by commands (slow)', async () => {
  await using servers = await realNodes(['a', 'b', 'c']);
  const flags = { partitions: '2', wal: 'memory' };
  const places = await servers.form((id) => servers.serveFlags(id, flags));
  const on = (at: number) => (words: string) =>
    runCommand(['members', ...words.split(' '), '--url', places[at]?.url ?? '']);
  const [onA, onC] = [on(0), on(2)];

  assert.deepEqual(lines(await onA('remove b --plan')), [
    columns,
    '0-2 | b leaves | a,c | -',
    'b leaves the cluster permanently',
  ]);
  assert.deepEqual(lines(await onA('remove b --partitions 0-2')), [
    columns,
    '0-2 | b leaves | a,c | -',
    'done',
  ]);
  assert.deepEqual(lines(await onC('set b=none')), ['nothing to change']);
  const nowhere = 'nothing to change: there is no partition where b is a learner';
  assert.deepEqual(lines(await onA('promote b')), [nowhere]);
  assert.deepEqual(lines(await on(1)('replace c b --partitions 0-2')), [
    columns,
    '0-2 | b learns | a,c | b',
    '0-2 | when b has caught up: b votes, c leaves | a,b | -',
    'done',
  ]);
  const learned = lines(await onC('set c=learner --partitions 1-2'));
  assert.deepEqual(learned, [columns, '1-2 | c learns | a,b | c', 'done']);
  assert.equal(lines(await onC('promote c')).at(-1), 'done');
  assert.deepEqual(lines(await onA('demote b --partitions 0')), [
    columns,
    '0 | b learns | a | b',
    'done',
  ]);
  await until('a shows it', async () => {
    const { stdout } = await runCommand(['members', '--url', places[0]?.url ?? '']);
    return /^b .* 1-2 +0 +-$/m.test(stdout) && /^c .* 1-2 +- +-$/m.test(stdout);
  });

  const none = await onA('remove a --partitions 0');
  assert.equal(none.code, 1);
  assert.match(none.stderr, /no voter would remain.*make another node a voter/);
  assert.match((await onA('replace a z')).stderr, /"z" is not a member.*the members are a, b, c/);
});

test('a wrong role, partition or time exits with 2 and says what would be right (slow)', async () => {
  const wrong: [string, RegExp][] = [
    ['set a=leader', /"a=leader" is not valid: expected NODE=ROLE,… with the roles voter, /],
    ['set a', /expected NODE=ROLE/],
    ['set a=voter,a=none', /each node once/],
    ['set a,b --only --partitions 1', /--only takes nodes out of the whole cluster/],
    ['remove a,b', /expected the id of one node/],
    ['replace a a', /another node than OLD/],
    ['remove a --partitions 3-1', /expected partitions, for example 1-3,7/],
    ['remove a --timeout 0', /expected seconds/],
    ['remove', /missing required argument 'NODE'/],
  ];
  for (const [words, message] of wrong) {
    const { code, stderr } = await runCommand(['members', ...words.split(' ')]);
    assert.match(stderr, message);
    assert.equal(code, 2, words);
  }
});

test('a node of an earlier version cannot do it, and the user is told to upgrade', async (t) => {
  const old = createServer((_, response) => {
    response.statusCode = 405;
    response.end('{"code":"METHOD_NOT_ALLOWED","message":"only GET","details":{"allow":["GET"]}}');
  });
  t.after(() => old.close());
  const url = await urlOf(old);
  const { code, stderr } = await runCommand(['members', 'remove', 'b', '--url', url]);
  assert.equal(code, 1);
  assert.match(stderr, /runs an earlier version, which cannot do this: upgrade it/);
});

test('a change that takes long is continued by further requests, and the user hears what it waits for', async (t) => {
  const details = { partitionId: 1, reason: 'b must catch up first' };
  const late = { code: 'MEMBERSHIP_TIMEOUT', message: 'late', details };
  const changes = [{ kind: 'addVoter', node: 'b' }];
  const step = { partition: 1, changes, waitsFor: ['b'], voters: ['a', 'b'], learners: [] };
  const partition = { partition: 1, voters: ['a'], learners: ['b'], isJoint: false };
  let requests = 0;
  const server = createServer((request, response) => {
    void text(request).then((body) => {
      const isPlan = body === '' || (JSON.parse(body) as { plan?: boolean }).plan === true;
      if (!isPlan) requests += 1;
      const isLate = !isPlan && requests <= 3;
      response.statusCode = isLate ? 504 : 200;
      response.end(
        JSON.stringify(
          isLate
            ? late
            : {
                steps: [step],
                partitions: [partition],
                removed: [],
                members: [{ node: 'b', reachable: true }],
              },
        ),
      );
    });
  });
  t.after(() => server.close());
  const url = await urlOf(server);
  const outcome = await runCommand(['members', 'promote', 'b', '--url', url]);
  assert.equal(lines(outcome).at(-1), 'done');
  assert.equal(
    outcome.stderr,
    'warning: after this change, partition 1 has two voters, which survive no failure: writes and reads stop when either node does\n' +
      'partition 1: b must catch up first\n',
  );
  assert.equal(requests, 4);
});

test('--watch shows the members again when they change, until it is interrupted (slow)', async (t) => {
  let answers = 0;
  const server = createServer((_, response) => {
    answers += 1;
    const voterOf = answers > 2 ? [1] : [];
    const member = { node: 'a', replica: 1, reachable: true, voterOf, learnerOf: [] };
    response.end(JSON.stringify({ members: [{ ...member, readmittingIn: [] }] }));
  });
  t.after(() => server.close());
  const child = spawn(process.execPath, [
    ...[entryFile, 'members', '--watch', '--url', await urlOf(server)],
  ]);
  t.after(() => child.kill('SIGKILL'));
  let printed = '';
  child.stdout.setEncoding('utf8').on('data', (piece: string) => {
    printed += piece;
    if (/reachable +1 /.test(printed)) child.kill('SIGINT');
  });
  const [, signal] = (await once(child, 'close')) as [number | null, string | null];
  assert.equal(signal, 'SIGINT');
  const voters = printed.match(/^a .*$/gm)?.map((line) => line.split(/ +/)[4]);
  assert.deepEqual(voters, ['-', '1']);
});

async function urlOf(server: Server): Promise<string> {
  await new Promise<void>((resolve) => {
    server.listen(0, '127.0.0.1', resolve);
  });
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
