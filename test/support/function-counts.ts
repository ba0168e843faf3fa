// Counts the functions that one call at a time runs on each of three processes. Such a call finds
// the processor's caches cold, so its cost follows the amount of code that it passes through.

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { CountedRequest, CountedTask, LoneCall } from './counted-node.ts';
import { freePorts } from './ports.ts';

export type { LoneCall };

/** A function counts if it has run for at least every second call. */
const callCount = 64;
/** Ticks with a few calls each, after which the leader has forgotten how slow the start was. */
const settlingTicks = 24;

/** Each function is given as `file:offset name`. */
export interface Functions {
  readonly leader: string[];
  /** The follower that has run more of them comes first. */
  readonly followers: string[][];
}

export interface CountedCluster extends AsyncDisposable {
  count(call: LoneCall, from: 'leader' | 'follower'): Promise<Functions>;
}

/** Starts three nodes, of which the first leads. Their clocks stand still during a count. */
export async function countedCluster(
  setting: Pick<CountedTask, 'library' | 'isDurable'> & { readonly directory: string },
): Promise<CountedCluster> {
  const ports = await freePorts(3);
  const members = Object.fromEntries(ports.map((port, at) => [`n${at}`, `127.0.0.1:${port}`]));
  const wallMs = Date.now();
  const nodes = Object.keys(members).map((nodeId) =>
    start({ ...setting, nodeId, members, wallMs, data: join(setting.directory, nodeId) }),
  );
  const [leader, follower] = nodes as [ChildProcess, ChildProcess];
  const askAll = (request: CountedRequest) => Promise.all(nodes.map((node) => ask(node, request)));
  const stop = async (): Promise<void> => {
    const running = nodes.filter((node) => node.kill('SIGKILL'));
    await Promise.all(running.map((node) => once(node, 'exit')));
  };
  /** Lets the time pass until the work is done. */
  const inTime = async (work: Promise<unknown>): Promise<void> => {
    const done = work.then(() => true);
    while (!(await Promise.race([done, pause(10, false)]))) await askAll({ kind: 'step' });
  };
  try {
    await Promise.all(nodes.map((node) => replyTo(node, 0)));
    await inTime(askAll({ kind: 'open' }));
    await inTime(ask(leader, { kind: 'lead' }));
    await inTime(askAll({ kind: 'call', call: 'keyed', times: 1 }));
  } catch (error) {
    await stop();
    throw error;
  }
  return {
    async count(call, from) {
      const caller = from === 'leader' ? leader : follower;
      for (let tick = 0; tick < settlingTicks; tick++) {
        await askAll({ kind: 'step' });
        await ask(caller, { kind: 'call', call, times: 2 });
      }
      await ask(caller, { kind: 'call', call, times: callCount });
      await askAll({ kind: 'begin' });
      await ask(caller, { kind: 'call', call, times: callCount });
      const lists = (await askAll({ kind: 'end', timesMin: callCount / 2 })) as string[][];
      const followers = lists.slice(1).sort((a, b) => b.length - a.length);
      return { leader: lists[0] as string[], followers };
    },
    [Symbol.asyncDispose]: stop,
  };
}

function start(task: CountedTask): ChildProcess {
  // V8 does not count the calls of a function that it has inlined.
  const execArgv = ['--no-maglev', '--no-turbofan'];
  return fork(join(import.meta.dirname, 'counted-node.ts'), [JSON.stringify(task)], { execArgv });
}

let requestCount = 0;

function ask(node: ChildProcess, request: CountedRequest): Promise<unknown> {
  const id = ++requestCount;
  node.send({ id, request });
  return replyTo(node, id);
}

function replyTo(node: ChildProcess, id: number): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const ended = (): void => reject(new Error('a node has ended; its error stands above'));
    const received = (message: { id: number; reply?: unknown }): void => {
      if (message.id !== id) return;
      node.off('exit', ended).off('message', received);
      resolve(message.reply);
    };
    node.on('exit', ended).on('message', received);
  });
}
