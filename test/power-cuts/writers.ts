// The load: writers with keys of their own, which put, overwrite and delete through any node that
// answers, and book what each of them was told.

import { setTimeout as pause } from 'node:timers/promises';
import type { HttpErrorBody } from '../../src/base/http-errors.ts';
import type { Random } from '../../src/base/random.ts';
import { LogOrder } from '../../src/cli/demo/ledger.ts';
import { type Found, judge, type KeyHistory, newHistory } from './history.ts';
import { ConnectionFailure, HttpConnection, type HttpReply } from './http-connection.ts';

/** Enough that a node that is away for seconds misses more entries than the others keep for it. */
const writerCount = 48;
const keysPerWriter = 4;
/** Milliseconds until a request is given up. */
export const requestMsMax = 2_500;
/** Characters of most values, and of those that make snapshots long enough to be cut off. */
const smallMax = 200;
const largeMax = 131_072;
/** One write in so many is of a large value; one in so many deletes. */
const largeEvery = 128;
const deleteEvery = 6;

export interface Writers {
  readonly histories: readonly KeyHistory[];
  acknowledgedCount: number;
  /** Answers that contradict an acknowledged write. */
  readonly problems: string[];
  /** Begins to write. @returns what ends it, when every writer has its last answer */
  start(): { stop(): Promise<void> };
}

/** @param isOftenLarge every other value is large */
export function newWriters(
  random: Random,
  ports: readonly number[],
  isOftenLarge: boolean,
): Writers {
  const order = new LogOrder();
  const partitions = new Map<KeyHistory, number>();
  const own = Array.from({ length: writerCount }, (_, writer) =>
    Array.from({ length: keysPerWriter }, (__, at) => newHistory(`w${writer}-${at}`)),
  );

  async function write(connection: HttpConnection, history: KeyHistory, text: string | undefined) {
    const lastIndexBefore = order.lastIndex(partitions.get(history));
    const answer = await answerOf(connection, history.key, text);
    if (answer === 'open') history.open.push(text);
    if (answer === 'nothing to delete') {
      note(judge(history, { text: undefined, index: 0 }));
      return true;
    }
    if (typeof answer === 'string') return false;
    const { partition, index } = answer;
    writers.acknowledgedCount += 1;
    partitions.set(history, partition);
    history.acknowledged = { text, index };
    note(order.checkAck({ partition, index, lastIndexBefore }));
    return true;
  }

  function note(problem: string | undefined): void {
    if (problem !== undefined) writers.problems.push(problem);
  }

  async function run(histories: readonly KeyHistory[], signal: AbortSignal): Promise<void> {
    let connection: HttpConnection | undefined;
    while (!signal.aborted) {
      connection ??= new HttpConnection(ports[random.below(ports.length)] ?? 0, requestMsMax);
      // The first key of a writer is the one with large values.
      const isLarge = random.below(isOftenLarge ? 2 : largeEvery) === 0;
      const history = histories[isLarge ? 0 : 1 + random.below(histories.length - 1)];
      if (history === undefined) throw new Error('a writer has keys');
      const isDelete =
        history.acknowledged.text !== undefined && random.below(deleteEvery) === 0 && !isLarge;
      history.lastSequence += 1;
      const tail = 'x'.repeat(random.below(isLarge ? largeMax : smallMax));
      const text = isDelete ? undefined : `${history.key}#${history.lastSequence}#${tail}`;
      if (await write(connection, history, text)) continue;
      connection.close();
      connection = undefined;
      await pause(20 + random.below(40));
    }
    connection?.close();
  }

  const writers: Writers = {
    histories: own.flat(),
    acknowledgedCount: 0,
    problems: [],
    start() {
      const ending = new AbortController();
      const running = Promise.all(own.map((histories) => run(histories, ending.signal)));
      return {
        async stop() {
          ending.abort();
          await running;
        },
      };
    },
  };
  return writers;
}

type Answer =
  | { readonly partition: number; readonly index: number }
  | 'open'
  | 'without effect'
  | 'nothing to delete';

async function answerOf(
  connection: HttpConnection,
  key: string,
  text: string | undefined,
): Promise<Answer> {
  const path = `/v1/kv/${key}`;
  let reply: HttpReply;
  try {
    reply = await connection.request(
      text === undefined ? { method: 'DELETE', path } : { method: 'PUT', path, body: text },
    );
  } catch (error) {
    if (!(error instanceof ConnectionFailure)) throw error;
    return error.wasSent ? 'open' : 'without effect';
  }
  if (reply.status === 200) return JSON.parse(reply.body) as { partition: number; index: number };
  const { code, mayHaveCommitted } = JSON.parse(reply.body) as HttpErrorBody;
  if (code === 'KEY_NOT_FOUND') return 'nothing to delete';
  return mayHaveCommitted ? 'open' : 'without effect';
}

/** What a node says of a key; undefined when it does not answer as it should. */
export async function read(
  connection: HttpConnection,
  key: string,
  consistency: 'linearizable' | 'local',
): Promise<Found | undefined> {
  const path = `/v1/kv/${key}?consistency=${consistency}`;
  const reply = await connection.request({ method: 'GET', path }).catch(noReply);
  if (reply === undefined) return undefined;
  const { status, body, headers } = reply;
  if (status === 404) return { text: undefined, index: 0 };
  if (status !== 200) return undefined;
  return { text: body, index: Number(headers.get('kommander-index')) };
}

function noReply(error: unknown): undefined {
  if (!(error instanceof ConnectionFailure)) throw error;
}
