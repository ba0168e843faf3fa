// Every command line that the source prints, in advice, errors and findings, is run against a
// cluster of services. A line with a new command fails here until `cases` says how to run it.
// Slow: it parses the source, and the nodes use disks and sockets.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { type Command, CommanderError } from 'commander';
import { treeOf } from '../../src/cli/command.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { command, defineMachine } from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { entryFile, runCommand } from '../support/command-line.ts';
import { computed, printedCommands, shellWords } from '../support/printed-commands.ts';
import { portCluster, portTokens } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

interface Case {
  /** The values of its placeholders, in order. `@` is a folder, and `#` a partition. */
  readonly values?: readonly string[];
  /** What follows if the text only names the command. */
  readonly rest?: string;
  /** What it says if it rightly fails in a healthy cluster. */
  readonly refusal?: RegExp;
  /** Here it is only parsed, because it needs more. This test runs it. */
  readonly runBy?: string;
}

/** By the names of the commands, in the order in which they run. */
const cases: Readonly<Record<string, Case>> = {
  status: {},
  explain: { values: ['#'] },
  doctor: {},
  members: {},
  verify: {},
  'upgrade status': {},
  'upgrade cancel-timers': { values: ['shop', 'add'], refusal: /"shop" has no builds/ },
  balance: {},
  'balance resume': {},
  profiles: {},
  demo: {},
  sql: { values: ['shop'], rest: 'shop' },
  inspect: { rest: 'shop', refusal: /use kommander sql/ },
  'messages list': { values: ['shop'] },
  'messages retry': { values: ['shop'] },
  'runs list': { values: ['checkout', '--unsettled'] },
  'runs show': { rest: 'checkout order-1' },
  'runs retry': { values: ['checkout', 'order-1'], refusal: /neither failed nor stuck/ },
  'queue failed': { values: ['mails'] },
  'queue resume': { values: ['mails'] },
  'queue drain': { values: ['mails'] },
  'schedule show': { values: ['nightly'], refusal: /no such schedule|no schedule/ },
  'schedule remove': { values: ['nightly'], refusal: /no such schedule|no schedule/ },
  backup: { rest: '--out @/backup' },
  'backup list': { rest: '--from @/backup' },
  'backup check': { rest: '--from @/backup' },
  restore: { rest: '--from @/backup --data @/x --wal segment' },
  'wal inspect': { values: ['@/x'] },
  'wal verify': { values: ['@/x'], rest: '@/x' },
  'wal convert': { rest: '@/x @/y --engine segment' },
  'wal repair': { rest: '@/x --url URL' },
  'wal skip': { values: ['@/x', '1-2-1'], rest: '@/x', runBy: 'processes/skipped-entries.test.ts' },
  'certs dev': { rest: '--nodes a --out @/certs' },
  transfer: { values: ['#', 'a'] },
  rebuild: { values: ['#', 'c', 'b'], runBy: 'cli/comparison.test.ts' },
  'partitions split': { values: ['#'] },
  'partitions retention': { rest: '# --keep-time 1d', refusal: /only a named log has limits/ },
  'members readmit': { values: ['c'], runBy: 'server/change-members.test.ts' },
  'members remove': { values: ['c'], runBy: 'server/change-members.test.ts' },
  'recover plan': { rest: 'old --members a --out plan.json', runBy: 'cli/bad-day.test.ts' },
  'recover apply': { values: ['plan.json', 'new'], runBy: 'cli/bad-day.test.ts' },
  'recover verify': { values: ['plan.json'], runBy: 'cli/bad-day.test.ts' },
  serve: { values: ['a', 'b', 'c', 'd'], runBy: 'cli/bad-day.test.ts' },
  migrate: { rest: 'shop.versions', runBy: 'frozen/migrate-first.test.ts' },
  freeze: { rest: 'shop.ts', runBy: 'frozen/command.test.ts' },
};

/** The lines of which the source computes more than values, with what they may become. */
const expansions: Readonly<Record<string, readonly string[]>> = {
  '§ --url URL': ['status --url URL', 'explain --url URL'],
  'rebuild § §': ['rebuild § --node § --from §'],
  'runs list § §': ['stuck', 'ready', 'running', 'waiting', 'failed']
    .map((status) => `runs list § --status ${status}`)
    .concat('runs list § --unsettled'),
  'restore --from § --at § --data ./then --read-only': [
    'restore --from @/continuous --at 0s-ago --data @/then --read-only',
  ],
  'serve §--node-id ID --data DIR --listen HOST:PORT --join § --join-as none': [
    'serve FILE --node-id ID --data DIR --listen HOST:PORT --join § --join-as none',
  ],
  'serve §§': ['serve FILE --node-id § --data §'],
};

/** Texts that only begin like a command. */
const prose = /^(?:backup (?:key id|object)$|balance (?:pause and|set changes)|freeze has written)/;

function idleProgram(): Command {
  const program = buildProgram(entryFile);
  for (const each of treeOf(program))
    each.configureOutput({ writeOut() {}, writeErr() {} }).action(() => {});
  return program;
}

/** The printed lines as words, by the names of their commands. */
function printedByName(): Map<string, string[][]> {
  const program = buildProgram(entryFile);
  const found = printedCommands(program.commands.map((each) => each.name()));
  const lines = found.flatMap(({ line }) => (prose.test(line) ? [] : (expansions[line] ?? line)));
  return Map.groupBy([...new Set(lines)].map(shellWords), ([first = '', second = '']) => {
    const group = program.commands.find((each) => each.name() === first);
    return group?.commands.some((each) => each.name() === second) ? `${first} ${second}` : first;
  });
}

const printed = printedByName();

/** The words with values in the places of `§` and of names in capitals. */
function filled(name: string, words: readonly string[], url: string): string[] {
  const { values = [], rest = '' } = cases[name] ?? {};
  const left = [...values];
  const isPlaceholder = (word: string): boolean => word === computed || /^[A-Z:]+$/.test(word);
  const all = [...words, ...shellWords(words.join(' ') === name ? rest : '')];
  return all.map((word) => {
    if (/^URLS?$/.test(word)) return url;
    return isPlaceholder(word) ? (left.shift() ?? word) : word.replace('…', 'SELECT 1');
  });
}

test('every printed command has a case, and every case is printed', () => {
  assert.deepEqual([...printed.keys()].sort(), Object.keys(cases).sort());
  for (const [name, { runBy }] of Object.entries(cases)) {
    const text = runBy && readFileSync(new URL(`../${runBy}`, import.meta.url), 'utf8');
    assert.ok(text?.includes(name.split(' ').at(-1) ?? '') ?? true, `${runBy} runs ${name}`);
  }
});

test('the command line takes every printed command', () => {
  for (const [name, lines] of printed)
    for (const words of lines)
      try {
        idleProgram().parse(filled(name, words, 'a:1'), { from: 'user' });
      } catch (error) {
        const isHelp = error instanceof CommanderError && error.exitCode === 0;
        assert.ok(isHelp, `kommander ${words.join(' ')}: ${String(error)}`);
      }
});

test('the printed commands work in a cluster of services', async (t) => {
  const shop = defineMachine({
    name: 'shop',
    initial: sqlite({ schema: 'CREATE TABLE shows (id TEXT PRIMARY KEY)', keys: { shows: 'id' } }),
    commands: {
      add: command({ key: (id: string) => id }, (db, id) => {
        db.run('INSERT INTO shows VALUES (?)', id);
      }),
    },
  });
  const options = { machines: { shop, recipes: recipeMachine, workflows: workflowMachine } };
  const folder = temporaryDirectory(t);
  const to = join(folder, 'continuous');
  await using cluster = await portCluster({ a: { ...options, backup: { to } } });
  const node = cluster.node('a');
  await node.service(shop).add('hamlet');
  await openRecipes(node).queue('mails').push('hello');
  const flows = openWorkflows(node);
  await flows.start(
    defineWorkflow('checkout', async () => {}),
    undefined,
    { id: 'order-1' },
  );
  await flows.close();
  const listing = ['backup', 'list', '--from', to, '--output', 'json'];
  await until(async () => (await runCommand(listing)).stdout.includes('"until'), 100);
  const url = cluster.url('a');
  const shopId = String(node.partitionOf('hamlet', shop));
  const env = { KOMMANDER_URL: url, KOMMANDER_HTTP_TOKEN: portTokens.full };
  const problems: string[] = [];
  for (const [name, { refusal, runBy }] of Object.entries(cases))
    for (const line of runBy === undefined ? (printed.get(name) ?? []) : []) {
      const words = filled(name, line, url).map((word) =>
        word.replace(/^@(.*)/, join(folder, '$1')).replace(/^#$/, shopId),
      );
      const { code, stdout, stderr } = await runCommand(words, env);
      const message = `kommander ${words.join(' ')}: ${code} ${stdout}${stderr}`;
      // These tell by their code what they have found, which depends on the host.
      const isReport = ['explain', 'doctor'].includes(name) && code === 1 && stdout !== '';
      const isRight = refusal ? refusal.test(stdout + stderr) : code === 0 || isReport;
      if (!isRight) problems.push(message);
    }
  assert.deepEqual(problems, []);
});
