// Long polling for the calls of a client that wait, for example for a lock or a job. Such a call
// repeats an attempt until it has a result (`waitFor` in `state-waits.ts`), and each attempt makes
// queries. A client has no replica that could tell it when to try again.
//
// So this link remembers the queries of each attempt with their answers, and recognizes the call by
// its abort signal. After an attempt without a result, it asks a node to hold each of those queries
// until its answer changes, and then wakes the call. The node's side is `awaitChange` in
// `node/remote-recipes.ts`.

import { sleep } from '../library.ts';
import type { OperationCall } from '../operation.ts';
import { type Following, ignoreFailure, type Link, pollMs } from './context.ts';

/** A link that passes every call on to a node. */
export interface RemoteLink extends Omit<Link, 'follow'> {
  /**
   * Resolves with the answer to the query as soon as its `answerText` differs from `unlike` (the
   * text of the answer that the caller already has), and after some seconds in any case.
   */
  awaitChange(call: OperationCall, unlike: string, signal: AbortSignal): Promise<unknown>;
}

interface PolledCall {
  readonly call: OperationCall;
  /** The last answer that the attempt got. */
  answerText: string;
  /** The `answerText` for which a node holds the query now. */
  heldText?: string | undefined;
  /** An answer that has come since the last attempt, which saves the next one a request. */
  newAnswer?: { readonly answer: unknown } | undefined;
}

/**
 * The queries of one waiting call, by their JSON: those of its previous and its current attempt.
 */
interface AttemptQueries {
  previous: Map<string, PolledCall>;
  current: Map<string, PolledCall>;
}

/** The form in which answers are compared. */
export function answerText(answer: unknown): string {
  return JSON.stringify(answer) ?? '';
}

export function longPollingLink(remote: RemoteLink): Link {
  const queriesBySignal = new WeakMap<AbortSignal, AttemptQueries>();

  async function hold(polled: PolledCall, ended: AbortSignal): Promise<void> {
    const unlike = polled.answerText;
    polled.heldText = unlike;
    try {
      polled.newAnswer = { answer: await remote.awaitChange(polled.call, unlike, ended) };
    } catch (error) {
      // If the error persists, the next attempt gets it too.
      ignoreFailure(error);
      await sleep(remote.clock, pollMs, ended);
    }
    if (polled.heldText === unlike) polled.heldText = undefined;
  }

  return {
    ...remote,
    async query(call, options) {
      const attemptQueries = options?.signal && queriesBySignal.get(options.signal);
      if (attemptQueries === undefined) return await remote.query(call, options);
      const key = JSON.stringify(call);
      const polled = attemptQueries.current.get(key) ??
        attemptQueries.previous.get(key) ?? { call, answerText: '' };
      // The answer of a long poll may be stale, so it can only stand in for a local read.
      const news = options?.consistency === 'local' ? polled.newAnswer : undefined;
      polled.newAnswer = undefined;
      const answer = news === undefined ? await remote.query(call, options) : news.answer;
      polled.answerText = answerText(answer);
      attemptQueries.current.set(key, polled);
      return answer;
    },
    follow(signal, wake): Following {
      const attemptQueries: AttemptQueries = { previous: new Map(), current: new Map() };
      let ending: AbortController | undefined;
      queriesBySignal.set(signal, attemptQueries);
      return {
        // The attempt had no result: long-poll each of its queries, or just sleep if it made none.
        waitForChange() {
          ending ??= new AbortController();
          const { current } = attemptQueries;
          attemptQueries.previous = current;
          attemptQueries.current = new Map();
          if (current.size === 0) void sleep(remote.clock, pollMs, ending.signal).then(wake);
          for (const polled of current.values())
            if (polled.heldText !== polled.answerText) void hold(polled, ending.signal).then(wake);
        },
        end: () => ending?.abort(),
      };
    },
  };
}
