// What `npm run test:platforms` does on each platform, in a directory of `inDirectory`. Each trial
// goes on from the one before, and yields its name when it has passed.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { statusOf } from '../server/support.ts';
import { readmeExamples } from '../support/packed-package.ts';
import { writeInto } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { isReady } from '../support/ready.ts';
import { native, type Platform } from './emulators.ts';
import {
  hasEnded,
  run,
  type Started,
  start,
  stepMsMax,
  transcriptOf,
  untilStep,
} from './processes.ts';

const kommander = '../../dist/server/main.js';

const tickMs = 300;

// `all` is a command: an emulated query counts as slow, and waits for a new process to run it.
const service = `
  import { defineMachine } from 'kommander';
  import { versions } from './notes.versions/index.js';
  export const notes = defineMachine({
    ...versions,
    name: 'notes',
    commands: {
      add: (db, text) => void db.run('INSERT INTO notes (text) VALUES (?)', text),
      all: (db) => db.all('SELECT * FROM notes ORDER BY rowid'),
    },
  });`;

const migrations = {
  '1-notes.sql': 'CREATE TABLE notes (text TEXT);',
  '2-size.sql': 'ALTER TABLE notes ADD COLUMN size INTEGER; UPDATE notes SET size = length(text);',
};

const migratedRows = [
  { text: 'before', size: 6 },
  { text: 'after', size: 5 },
];

/** `first` runs the leader that is killed, and all from the backup on. */
type Platforms = Readonly<Record<'first' | 'others', Platform>>;

interface Stage {
  readonly project: string;
  readonly servers: Started[];
}

interface Seat {
  readonly platform: Platform;
  readonly url: string;
  readonly flags: string;
  server?: Started;
}

export async function* readmeTrials(project: string, platform: Platform): AsyncGenerator<string> {
  for (const [kind, { program, output }] of Object.entries(await readmeExamples())) {
    // An emulator on a busy host misses the default time-outs.
    const patient = program
      .replace('openNode({', `$& tickMs: ${tickMs}, proposalTimeoutMs: ${stepMsMax},`)
      .replace('restTransport()', 'restTransport({ connectTimeoutMs: 60_000 })');
    await writeInto(project, 'readme.mjs', patient);
    assert.match(await run(project, platform, 'readme.mjs'), output);
    yield `the README's ${kind}`;
  }
}

export async function* clusterTrials(
  project: string,
  platforms: Platforms,
): AsyncGenerator<string> {
  const stage: Stage = { project, servers: [] };
  await writeInto(project, 'notes.mjs', service);
  try {
    yield* threeNodes(stage, platforms);
    yield* restoredNode(stage, platforms.first);
  } catch (cause) {
    throw new Error(`the servers:\n${stage.servers.map(transcriptOf).join('\n')}`, { cause });
  } finally {
    for (const server of stage.servers) await server.kill();
  }
}

async function* threeNodes(stage: Stage, { first, others }: Platforms): AsyncGenerator<string> {
  const members = await membersFlag(['a', 'b', 'c']);
  const a = await seatOf(first, `--node-id a --data a ${members}`);
  const b = await seatOf(others, `--node-id b --data b ${members}`);
  const c = await seatOf(others, `--node-id c --data c ${members}`);
  await freeze(stage, '1-notes.sql');
  await Promise.all([a, b, c].map((seat) => restart(stage, seat)));
  await add(stage, a, 'before');
  const ofService = async () => (await statusOf(a.url))?.partitions.at(-1);
  await ask(stage, a, `transfer ${(await ofService())?.partition} a`);
  await untilStep('a leads', async () => (await ofService())?.role === 'leader');
  await a.server?.kill();
  await add(stage, b, 'after');
  assert.deepEqual(await rowsOf(stage, c), [{ text: 'before' }, { text: 'after' }]);
  yield 'three nodes keep their writes through a killed leader';

  await freeze(stage, '2-size.sql');
  for (const seat of [a, b, c]) await restart(stage, seat);
  await untilStep('the switch', async () => (await rowsOf(stage, a)).some((row) => 'size' in row));
  for (const seat of [a, b, c]) assert.deepEqual(await rowsOf(stage, seat), migratedRows);
  const { outcome } = JSON.parse(await ask(stage, a, 'verify --output json')) as {
    outcome: string;
  };
  assert.equal(outcome, 'equal');
  yield 'a migration of SQLite leaves equal replicas';

  await run(stage.project, first, `${kommander} backup --url ${b.url} --out backup`);
  for (const { server } of [a, b, c]) await server?.kill();
}

async function* restoredNode(stage: Stage, platform: Platform): AsyncGenerator<string> {
  const identity = `--node-id x ${await membersFlag(['x'])}`;
  await run(stage.project, platform, `${kommander} restore --from backup --data x ${identity}`);
  const restored = await seatOf(platform, `${identity} --data x`);
  await restart(stage, restored);
  assert.deepEqual(await rowsOf(stage, restored), migratedRows);
  yield 'a restored backup has all rows';

  await add(stage, restored, 'last');
  await restored.server?.kill();
  await run(stage.project, platform, `${kommander} wal convert x converted --engine sqlite`);
  const converted = await seatOf(platform, `${identity} --data converted --wal sqlite`);
  await restart(stage, converted);
  assert.deepEqual(await rowsOf(stage, converted), [...migratedRows, { text: 'last', size: null }]);
  yield 'wal convert keeps all rows';
}

async function membersFlag(nodeIds: readonly string[]): Promise<string> {
  const ports = await freePorts(nodeIds.length);
  return `--members ${nodeIds.map((nodeId, at) => `${nodeId}=127.0.0.1:${ports[at]}`).join(',')}`;
}

async function seatOf(platform: Platform, flags: string): Promise<Seat> {
  const http = `127.0.0.1:${(await freePorts(1))[0]}`;
  return { platform, url: `http://${http}`, flags: `${flags} --http ${http}` };
}

/** On the host, because esbuild does not run under Wine 8. */
async function freeze({ project }: Stage, migration: keyof typeof migrations): Promise<void> {
  await writeInto(project, `migrations/${migration}`, migrations[migration]);
  await run(project, native, `${kommander} freeze notes.mjs --migrations migrations`);
}

async function restart({ project, servers }: Stage, seat: Seat): Promise<void> {
  await seat.server?.kill();
  const line = `${kommander} serve notes.mjs --tick-ms ${tickMs} ${seat.flags}`;
  const server = start(project, seat.platform, line);
  seat.server = server;
  servers.push(server);
  await untilStep(`${seat.url} is ready`, () => {
    assert.ok(!hasEnded(server), `${seat.url} has ended`);
    // Wine may keep a connection of the killed process open, on which no answer comes.
    return Promise.race([isReady(seat.url), sleep(5_000, false, { ref: false })]);
  });
}

/**
 * With the host's command line, which starts much sooner. It asks again if an emulated node was too
 * slow, as it is while it starts the process of a migration.
 */
async function ask({ project }: Stage, { url }: Seat, command: string): Promise<string> {
  let answer = '';
  await untilStep(`${url} answers ${command}`, async () => {
    try {
      answer = await run(project, native, `${kommander} ${command} --url ${url}`);
      return true;
    } catch (error) {
      if (/(?:_TIMEOUT|NO_LEADER)\)/.test(String(error))) return false;
      throw error;
    }
  });
  return answer;
}

async function add(stage: Stage, seat: Seat, text: string): Promise<void> {
  await ask(stage, seat, `call notes add ${text} --idempotency-key ${text} --timeout 120`);
}

async function rowsOf(stage: Stage, seat: Seat): Promise<readonly object[]> {
  return JSON.parse(await ask(stage, seat, 'call notes all --timeout 120')) as object[];
}
