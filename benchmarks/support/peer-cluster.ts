// A cluster of another implementation. Each node is a driver, started as
// `PROGRAM INDEX DIRECTORY ENDPOINT…`, which answers every line of its input with a `PeerReading`
// as one line of JSON, and ends with its input. The lines are `read`, and `load IN_FLIGHT BYTES`,
// which starts so many callers, or with 0 lets them end.

import { spawn } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import type { Reading, RunningCluster } from './candidate.ts';
import { freeEndpoints } from './cluster-processes.ts';

export interface PeerReading extends Reading {
  readonly isLeader: boolean;
  /** Whether calls are still under way. */
  readonly isLoaded: boolean;
}

interface Driver {
  readonly pid: number;
  ask(line: string): Promise<PeerReading>;
  kill(): Promise<unknown>;
}

const waitMsMax = 30_000;
const pollMs = 10;
/** The end of a driver's error output, which is shown if it fails. */
const errorCharactersMax = 4_000;

export async function startPeer(
  command: readonly string[],
  nodeCount: number,
  directory: string,
): Promise<RunningCluster> {
  const endpoints = await freeEndpoints(nodeCount);
  const drivers = endpoints.map((_, at) => {
    const store = join(directory, String(at));
    mkdirSync(store, { recursive: true, mode: 0o700 });
    return startDriver([...command, String(at), store, ...endpoints]);
  });
  const end = async (): Promise<void> => {
    await Promise.all(drivers.map((driver) => driver.kill()));
  };
  const findLeader = (): Promise<Driver> =>
    awaitDriver(drivers, 'leads', ({ isLeader }) => isLeader);
  let leader = await findLeader().catch(async (error: unknown) => {
    await end();
    throw error;
  });
  const ordered = [...new Set([leader, ...drivers])];
  return {
    pids: drivers.map(({ pid }) => pid),
    endpoints,
    async startLoad({ inFlight, bytes }) {
      leader = await findLeader();
      for (const driver of drivers) if (driver !== leader) await driver.ask(`load 0 ${bytes}`);
      await leader.ask(`load ${inFlight} ${bytes}`);
    },
    readings: () => Promise.all(ordered.map((driver) => driver.ask('read'))),
    async stopLoad() {
      await leader.ask('load 0 1');
      await awaitDriver([leader], 'has ended its calls', ({ isLoaded }) => !isLoaded);
    },
    [Symbol.asyncDispose]: end,
  };
}

function startDriver([program = '', ...rest]: readonly string[]): Driver {
  const child = spawn(program, rest);
  const closed = new Promise((resolve) => child.once('close', resolve));
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  let errors = '';
  const noteError = (text: unknown): void => {
    errors = (errors + String(text)).slice(-errorCharactersMax);
  };
  child.stderr.on('data', noteError);
  child.stdin.on('error', noteError);
  return {
    pid: must(child.pid, 'the driver has started'),
    async ask(line) {
      const overdue = setTimeout(() => child.kill('SIGKILL'), waitMsMax);
      child.stdin.write(`${line}\n`);
      const { done, value } = await lines.next();
      clearTimeout(overdue);
      if (!done) return JSON.parse(value) as PeerReading;
      await closed;
      throw new Error(
        `${program} did not answer "${line}" (${child.signalCode ?? child.exitCode})\n${errors}`,
      );
    },
    kill() {
      child.kill('SIGKILL');
      return closed;
    },
  };
}

async function awaitDriver(
  drivers: readonly Driver[],
  what: string,
  isWanted: (reading: PeerReading) => boolean,
): Promise<Driver> {
  for (
    const endMs = performance.now() + waitMsMax;
    performance.now() < endMs;
    await pause(pollMs)
  ) {
    const readings = await Promise.all(drivers.map((driver) => driver.ask('read')));
    const wanted = drivers[readings.findIndex(isWanted)];
    if (wanted !== undefined) return wanted;
  }
  throw new Error(`after ${waitMsMax / 1_000} s, no node of the peer ${what}`);
}
