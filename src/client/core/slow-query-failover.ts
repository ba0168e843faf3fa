// Keeps one slow query from blocking all servers. A server that does not answer a query may be
// down, or the query may "hold" it, that is, block its event loop. In the second case the query
// would hold the next server too, and the cluster would lose its quorum. So further servers get a
// brief attempt, which they end after a moment. A quick query still fails over.

import { stopwatch } from './runtime.ts';
import type { Server } from './servers.ts';

/** Milliseconds for which later calls of a query remember a server that it may hold. */
export const suspicionMs = 60_000;

/** A server that one query may hold. */
export interface SuspectServer {
  readonly server: Server;
  readonly ageMs: () => number;
  /** Another server has found that the query is slow. */
  readonly isProven: boolean;
}

/** What one call of a query knows of the servers that it may hold. */
export class SlowQueryState {
  readonly name: string;
  /** The server that has said nothing to a full attempt of this call. */
  silentServer: Server | undefined;
  /** A brief attempt of this call has run out of time, so no other is worth making. */
  isSlow = false;
  /** By the name of the query, so each query has at most one suspected server. */
  readonly #suspectsByQuery: Map<string, SuspectServer>;

  constructor(suspicions: Map<string, SuspectServer>, name: string) {
    this.#suspectsByQuery = suspicions;
    this.name = name;
  }

  /**
   * Whether an attempt at this server must be brief. Once a server was silent in this call, that
   * includes the silent server itself, because its URL may lead to another node next time.
   */
  needsShortTimeout(server: Server): boolean {
    if (this.silentServer !== undefined) return true;
    const suspicion = this.#suspectsByQuery.get(this.name);
    if (suspicion === undefined) return false;
    if (suspicion.ageMs() < suspicionMs) return suspicion.server !== server;
    this.#suspectsByQuery.delete(this.name);
    return false;
  }

  /**
   * Keeps the silent server in mind for later calls of the query, because the caller may well
   * repeat a call that has ended without an answer, or has proved slow.
   */
  rememberSuspect(): void {
    const { silentServer: server, isSlow: isProven } = this;
    if (server !== undefined)
      this.#suspectsByQuery.set(this.name, { server, isProven, ageMs: stopwatch() });
  }

  /** A server has answered, or has refused the connection, and so is not held. */
  noteFree(server: Server): void {
    if (this.#suspectsByQuery.get(this.name)?.server === server)
      this.#suspectsByQuery.delete(this.name);
  }

  /** A brief attempt was answered. A proven suspicion stays, since other inputs may be slow. */
  noteFastResponse(): void {
    if (this.#suspectsByQuery.get(this.name)?.isProven === false)
      this.#suspectsByQuery.delete(this.name);
  }
}
