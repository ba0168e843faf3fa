// Power cuts of a cluster whose service keeps its state in SQLite. Each writer counts its writes,
// and repeats one under its idempotency key until it has the answer, which must be its own count.

import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';
import { type Random, seededRandom } from '../../src/base/random.ts';
import { NodeProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import { leaveSyncsOut } from './machine.ts';
import type { Call } from './sqlite-node.ts';
import { letGo, makeVolume, mount, PowerSwitch, unmount, type Volume } from './volumes.ts';

interface Options {
  readonly rounds: number;
  readonly seed: number;
  readonly withoutSync: boolean;
}

interface Answer {
  readonly result?: unknown;
  readonly error?: string;
}

interface Seat {
  readonly nodeId: string;
  readonly volume: Volume;
  child?: ChildProcess;
  readonly calls: Map<number, (answer: Answer) => void>;
}

interface Run extends Options {
  readonly seats: readonly Seat[];
  readonly members: string;
  readonly problems: string[];
  /** By writer, the writes that were acknowledged. */
  readonly counts: number[];
  callCount: number;
}

const writerCount = 24;
const patienceMs = 120_000;

/** @returns whether nothing was lost or applied twice, and every node started again */
export async function isStateProof(
  options: Options,
  print: (line: string) => void,
): Promise<boolean> {
  const directory = mkdtempSync(join(tmpdir(), 'kommander-power-state-'));
  const ports = await freePorts(3);
  const seats = ['a', 'b', 'c'].map(
    (nodeId): Seat => ({
      nodeId,
      volume: makeVolume(directory, nodeId),
      calls: new Map(),
    }),
  );
  const members = JSON.stringify(
    Object.fromEntries(seats.map(({ nodeId }, at) => [nodeId, `127.0.0.1:${ports[at]}`])),
  );
  const counts = Array<number>(writerCount).fill(0);
  const run: Run = { ...options, seats, members, problems: [], counts, callCount: 0 };
  const end = (): void => {
    for (const { child, volume } of seats) {
      child?.kill('SIGKILL');
      letGo(volume);
    }
    if (run.problems.length === 0) rmSync(directory, { recursive: true, force: true });
  };
  process.once('exit', end);
  const random = seededRandom(options.seed);
  for (const seat of seats) start(run, seat);
  for (let round = 1; round <= options.rounds && run.problems.length === 0; round++)
    print(`SQLite state ${round}/${options.rounds}: ${await playRound(run, random)}`);
  for (const problem of run.problems.slice(0, 10)) print(`FOUND ${problem}`);
  if (run.problems.length > 0) print(`volumes: ${directory}`);
  print(`${counts.reduce((sum, count) => sum + count)} writes acknowledged`);
  process.off('exit', end);
  end();
  return run.problems.length === 0;
}

async function playRound(run: Run, random: Random): Promise<string> {
  const { seats } = run;
  const first = random.below(seats.length);
  const order = [...seats.slice(first), ...seats.slice(0, first)] as [Seat, ...Seat[]];
  const cut = order.slice(0, [3, 3, 3, 2, 1][random.below(5)]);
  const moment = ['under load', 'at a checkpoint', 'while a node catches up'][random.below(3)];
  const [loadMs, delayMs] = [500 + random.below(3_000), random.below(200)];
  await expect(run, order[0], { kind: 'check' }, []);
  const ending = new AbortController();
  const writing = run.counts.map((_, at) => write(run, at, random.below(2 ** 32), ending.signal));
  if (moment === 'while a node catches up') await kill(order[0]);
  await pause(loadMs);
  {
    using power = await PowerSwitch.of(cut.map(({ volume }) => volume));
    if (moment === 'at a checkpoint') void call(run, order[0], { kind: 'checkpoint' });
    if (order[0].child === undefined) await call(run, start(run, order[0]), { kind: 'check' });
    await pause(delayMs);
    const children = cut.flatMap((seat) => seat.child ?? []);
    for (const child of children) child.removeAllListeners('exit');
    await power.cut(children.flatMap(({ pid }) => pid ?? []));
  }
  for (const seat of cut) {
    await kill(seat);
    unmount(seat.volume);
    mount(seat.volume);
    start(run, seat);
  }
  ending.abort();
  await Promise.all(writing);
  for (const seat of seats) await expect(run, seat, { kind: 'check' }, []);
  await expect(run, order[0], { kind: 'verify' }, 'equal');
  return `${cut.map(({ nodeId }) => nodeId).join(', ')} cut ${moment}`;
}

/** One more write follows the end, which shows that the last acknowledged one is still there. */
async function write(run: Run, at: number, seed: number, signal: AbortSignal): Promise<void> {
  const random = seededRandom(seed);
  for (let isLast = false; !isLast && run.problems.length === 0;) {
    isLast = signal.aborted;
    const sequence = (run.counts[at] as number) + 1;
    const given = { writer: `w${at}`, sequence, bytes: random.below(60_000) };
    await expect(run, run.seats[at % 3] as Seat, { kind: 'write', write: given }, sequence);
    run.counts[at] = sequence;
  }
}

/** Repeats a call until it has an answer. */
async function expect(run: Run, seat: Seat, given: Call, expected: unknown): Promise<void> {
  const endMs = performance.now() + patienceMs;
  while (run.problems.length === 0) {
    const answer = await call(run, seat, given);
    if (JSON.stringify(answer.result) === JSON.stringify(expected)) return;
    const isOpen = answer.error !== undefined || answer.result === 'incomplete';
    if (isOpen && answer.error !== 'RESULT_UNAVAILABLE' && performance.now() < endMs)
      await pause(100);
    else run.problems.push(`${seat.nodeId}: ${JSON.stringify({ given, expected, answer })}`);
  }
}

function call(run: Run, { child, calls }: Seat, given: Call): Promise<Answer> {
  if (child === undefined) return Promise.resolve({ error: 'stopped' });
  return new Promise((resolve) => {
    calls.set(++run.callCount, resolve);
    child.send([run.callCount, given], () => {});
  });
}

function start(run: Run, seat: Seat): Seat {
  const given = [seat.nodeId, join(seat.volume.path, 'data'), run.members];
  const program = join(import.meta.dirname, 'sqlite-node.ts');
  const node = new NodeProcess([program, ...given], { ipc: true });
  const { child } = node;
  seat.child = child;
  if (run.withoutSync) leaveSyncsOut(child.pid);
  child.on('message', ([id, answer]: [number, Answer]) => {
    seat.calls.get(id)?.(answer);
    seat.calls.delete(id);
  });
  child.on('exit', () => {
    run.problems.push(`${seat.nodeId} has ended: ${node.stderr.slice(-3_000)}`);
    void kill(seat);
  });
  return seat;
}

async function kill(seat: Seat): Promise<void> {
  const { child, calls } = seat;
  delete seat.child;
  child?.removeAllListeners('exit').kill('SIGKILL');
  if (child?.exitCode === null && child.signalCode === null) await once(child, 'exit');
  for (const settle of calls.values()) settle({ error: 'stopped' });
  calls.clear();
}
