// Cuts the power of a whole cluster under load, again and again, and looks whether every
// acknowledged write is there: each node runs on a volume of its own, which the kernel shuts down
// without a flush. Linux, with root and loop devices.

import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { parseArgs } from 'node:util';
import { seededRandom } from '../src/base/random.ts';
import { messageOf } from '../src/base/thrown.ts';
import {
  type Cluster,
  formCluster,
  keepLogs,
  makeCluster,
  playRound,
} from '../test/power-cuts/rounds.ts';
import { isStateProof } from '../test/power-cuts/sqlite-rounds.ts';
import { build } from './bootstrap.mjs';

const engines = ['segment', 'rocksdb', 'sqlite'];
const usage = `npm run power-cuts -- [--engine NAME] [--rounds N] [--seed N] [--large] [--without-sync]
                      [--sqlite-state]

  --engine NAME   ${engines.join(', ')} (default: one after the other)
  --rounds N      of each engine (default: 20)
  --seed N        decides moments, sizes and kinds of trouble (default: drawn)
  --large         every other value is large, so that the segment engine writes into holes
  --without-sync  the nodes believe that they sync, and do not (needs strace): writes must be lost
  --sqlite-state  runs a service with its state in SQLite, on the segment engine, instead of the server

The volumes lie in the directory for temporary files. Exit code 0: nothing was lost; 1: something was, or a node did not
start; 2: wrong arguments; 77: this machine cannot do it.`;

const exitCode = { failed: 1, misused: 2, impossible: 77 } as const;
const problemsToldMax = 10;
/** Set in the process that has its namespace. */
const namespaceVariable = 'KOMMANDER_POWER_CUTS_NAMESPACE';

const args = readArguments();
if (args.help) {
  print(usage);
} else {
  enterNamespace();
  if (args.withoutSync) mustRun('strace', '-V');
  build();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => process.exit(128 + constants.signals[signal]));
  }
  print(`seed ${args.seed}`);
  if (args.sqliteState && !(await isStateProof(args, print))) process.exitCode = exitCode.failed;
  for (const engine of args.sqliteState ? [] : args.engines) {
    if (!(await isProof(engine))) process.exitCode = exitCode.failed;
  }
}

/**
 * Runs the rounds of one engine.
 * @returns whether it has lost nothing, and every node started again
 */
async function isProof(engine: string): Promise<boolean> {
  const directory = mkdtempSync(join(tmpdir(), `kommander-power-${engine}-`));
  const random = seededRandom(args.seed);
  let cluster: Cluster | undefined;
  let lost: readonly string[] = [];
  let failure: string | undefined;
  const end = (): void => {
    if (cluster !== undefined) print(summaryOf(engine, cluster, lost.length));
    for (const machine of cluster?.machines ?? []) machine.letGo();
    if (lost.length === 0 && failure === undefined)
      rmSync(directory, { recursive: true, force: true });
  };
  // However this process ends; when it is killed, the kernel unmounts the volumes.
  process.once('exit', end);
  const options = { directory, engine, isSyncLeftOut: args.withoutSync, isLarge: args.large };
  cluster = await makeCluster(options, random).catch(giveUp);
  try {
    await formCluster(cluster);
    for (let round = 1; round <= args.rounds && lost.length === 0; round++) {
      const { event, problems } = await playRound(cluster);
      print(`${engine} ${round}/${args.rounds}: ${event}`);
      lost = problems;
    }
  } catch (error) {
    failure = error instanceof Error ? (error.stack ?? error.message) : String(error);
    lost = cluster.writers.problems;
  }
  const isFine = lost.length === 0 && failure === undefined;
  if (!isFine) {
    for (const problem of [...lost.slice(0, problemsToldMax), failure ?? []].flat()) {
      print(`FOUND ${problem}`);
    }
    const command = `npm run power-cuts -- --engine ${engine} --seed ${args.seed}${args.large ? ' --large' : ''}`;
    print(
      `repeat it: ${command} --rounds ${cluster.tally.rounds + (failure === undefined ? 0 : 1)}`,
    );
    print(`volumes and logs: ${directory} (mount -o loop ${join(directory, 'a.ext4')} DIR)`);
    keepLogs(cluster, directory);
  }
  process.off('exit', end);
  end();
  return isFine;
}

function summaryOf(engine: string, { tally, writers }: Cluster, lostCount: number): string {
  const { rounds, cuts, cutsOfAll, met } = tally;
  return (
    `${engine}: ${rounds} rounds, ${cuts} cuts (${cutsOfAll} of all nodes at once; ${met.load} under load, ` +
    `${met.start} during a start, ${met.checkpoint} at a checkpoint, ${met.snapshot} while a snapshot was received), ` +
    `${writers.acknowledgedCount} writes acknowledged, ${lostCount} lost`
  );
}

/**
 * This process goes on in a mount namespace of its own. The volumes are unmounted with its last
 * process, even when it is killed; and no other namespace has a copy of the mounts, which would
 * keep a dead volume from being read again.
 */
function enterNamespace(): void {
  if (process.getuid?.() !== 0) giveUp('this user is not root');
  if (process.env[namespaceVariable] !== undefined) return;
  mustRun('unshare', '--mount', 'true');
  const command = ['unshare', '--mount', process.execPath, ...process.execArgv];
  const env = { ...process.env, [namespaceVariable]: 'own' };
  process.execve?.('/usr/bin/env', ['env', ...command, ...process.argv.slice(1)], env);
}

function mustRun(command: string, ...parameters: readonly string[]): void {
  const { error, status, stderr } = spawnSync(command, parameters, { encoding: 'utf8' });
  if (status !== 0) giveUp(error ?? stderr.trim());
}

function giveUp(error: unknown): never {
  const reason = messageOf(error);
  process.stderr.write(`power-cuts: needs Linux, root and loop devices: ${reason}\n`);
  process.exit(exitCode.impossible);
}

interface Arguments {
  readonly engines: readonly string[];
  readonly rounds: number;
  readonly seed: number;
  readonly large: boolean;
  readonly withoutSync: boolean;
  readonly sqliteState: boolean;
  readonly help: boolean;
}

function readArguments(): Arguments {
  try {
    const { values } = parseArgs({
      options: {
        engine: { type: 'string' },
        rounds: { type: 'string', default: '20' },
        seed: { type: 'string', default: String(Date.now() % 1_000_000) },
        large: { type: 'boolean', default: false },
        'without-sync': { type: 'boolean', default: false },
        'sqlite-state': { type: 'boolean', default: false },
        help: { type: 'boolean', default: false },
      },
    });
    const { engine, help } = values;
    if (engine !== undefined && !engines.includes(engine)) {
      throw new Error(`--engine: there is no "${engine}"; choose ${engines.join(', ')}`);
    }
    if (values['sqlite-state'] && (engine !== undefined || values.large))
      throw new Error('--sqlite-state: it has its own engine and sizes');
    return {
      engines: engine === undefined ? engines : [engine],
      rounds: wholeNumber('rounds', values.rounds, 1),
      seed: wholeNumber('seed', values.seed, 0),
      large: values.large,
      withoutSync: values['without-sync'],
      sqliteState: values['sqlite-state'],
      help,
    };
  } catch (error) {
    process.stderr.write(`power-cuts: ${messageOf(error)}\n`);
    process.exit(exitCode.misused);
  }
}

function wholeNumber(option: string, text: string, min: number): number {
  if (/^\d{1,9}$/.test(text) && Number(text) >= min) return Number(text);
  throw new Error(`--${option}: "${text}" is no whole number from ${min} to 999999999`);
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}
