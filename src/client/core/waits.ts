// The long polls of one client: queries that a node holds open until their answer changes. Where
// each would take one of a browser's few connections, at most one is held open, and the others are
// repeated after a pause.

import type { Caller } from './attempts.ts';
import { LongRequest } from './long-requests.ts';
import { alarm, pause } from './runtime.ts';
import { rankedFor, type Server } from './servers.ts';

/**
 * Milliseconds after its last long poll for which a client keeps its rank among the tabs that
 * compete for connections (long-requests.ts).
 */
const lingerMs = 1_000;

export class Waits {
  readonly #caller: Caller;
  readonly #request = new LongRequest();
  #pollCount = 0;
  #heldCount = 0;
  #cancelEnd: (() => void) | undefined;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** Makes one poll. `ask` sends the query, and is told whether the node may hold it open. */
  async run<Answer>(
    signal: AbortSignal,
    ask: (mayBeHeld: boolean) => Promise<Answer>,
  ): Promise<Answer> {
    const request = this.#request;
    const { servers, fetch } = this.#caller;
    const { origin, sockets } = rankedFor(servers, servers.keyLeaders?.recipesLeader)[0] as Server;
    request.noteServer(origin, fetch === undefined && sockets.shared?.isRetired === false);
    if (!request.isLimited) return await ask(true);
    const mayBeHeld = this.#heldCount === 0 && request.mayStayOpen;
    this.#cancelEnd?.();
    this.#pollCount += 1;
    this.#heldCount += Number(mayBeHeld);
    try {
      if (!mayBeHeld) await pause(request.pauseMs, signal);
      return await ask(mayBeHeld);
    } finally {
      this.#pollCount -= 1;
      this.#heldCount -= Number(mayBeHeld);
      if (this.#pollCount === 0) this.#cancelEnd = alarm(lingerMs, undefined, () => request.end());
    }
  }
}
