// Counts the functions that one call at a time runs on each of three processes. Such a call finds
// the processor's caches cold, so its cost follows the amount of code that it passes through.

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import type { CountedRequest, CountedTask, LoneCall } from './counted-node.ts';
import { freePorts } from './ports.ts';

export type { LoneCall };

/** A function counts if it has run for at least every second call. */
const callCount = 64;

/** Each function is given as `file:offset name`. */
export interface Functions {
  readonly leader: string[];
  /** The follower that has run more of them comes first. */
  readonly followers: string[][];
}

export interface CountedCluster extends AsyncDisposable {
  count(call: LoneCall, from: 'leader' | 'follower'): Promise<Functions>;
}

/** Starts three nodes, and stops their clocks once the first one leads. */
export async function countedCluster(
  setting: Pick<CountedTask, 'library' | 'isDurable'> & { readonly directory: string },
): Promise<CountedCluster> {
  const ports = await freePorts(3);
  const members = Object.fromEntries(ports.map((port, at) => [`n${at}`, `127.0.0.1:${port}`]));
  const nodes = Object.keys(members).map((nodeId) =>
    start({ ...setting, nodeId, members, data: join(setting.directory, nodeId) }),
  );
  const [leader, follower] = nodes as [ChildProcess, ChildProcess];
  const askAll = (request: CountedRequest) => Promise.all(nodes.map((node) => ask(node, request)));
  const stop = async (): Promise<void> => {
    const running = nodes.filter((node) => node.kill('SIGKILL'));
    await Promise.all(running.map((node) => once(node, 'exit')));
  };
  try {
    await Promise.all(nodes.map(nextReply));
    await ask(leader, { kind: 'lead' });
    await askAll({ kind: 'call', call: 'command', times: 1 });
    await askAll({ kind: 'stopClock' });
  } catch (error) {
    await stop();
    throw error;
  }
  return {
    async count(call, from) {
      const caller = from === 'leader' ? leader : follower;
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

function ask(node: ChildProcess, request: CountedRequest): Promise<unknown> {
  node.send(request);
  return nextReply(node);
}

function nextReply(node: ChildProcess): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const ended = (): void => reject(new Error('a node has ended; its error stands above'));
    node.once('exit', ended).once('message', (reply) => {
      node.off('exit', ended);
      resolve(reply);
    });
  });
}
