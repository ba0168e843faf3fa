// Keeps one slow query from blocking all servers. A server that does not answer a query may be
// down, or the query may be holding its event loop. In the second case it would hold the next
// server too, and the cluster would lose its quorum. So further servers get a brief attempt, which
// they end after a moment. A quick query still fails over.

import { stopwatch } from './runtime.ts';
import type { Server } from './servers.ts';

/** Milliseconds for which later calls of a query remember a server that it may hold. */
export const suspicionMs = 60_000;

/** A server that one query may hold. */
export interface Suspicion {
  readonly server: Server;
  readonly ageMs: () => number;
  /** Another server has found that the query is slow. */
  readonly isProven: boolean;
}

/** What one call of a query knows of the servers that it may hold. */
export class Holding {
  readonly name: string;
  /** The server that has said nothing to a full attempt of this call. */
  silent: Server | undefined;
  /** A brief attempt of this call has run out of time, so no other is worth making. */
  isSlow = false;
  /** By the name of the query. Each has at most one. */
  readonly #suspicions: Map<string, Suspicion>;

  constructor(suspicions: Map<string, Suspicion>, name: string) {
    this.#suspicions = suspicions;
    this.name = name;
  }

  /** Whether an attempt at this server must be brief. Behind one URL there may be many nodes. */
  needsBrief(server: Server): boolean {
    if (this.silent !== undefined) return true;
    const suspicion = this.#suspicions.get(this.name);
    if (suspicion === undefined) return false;
    if (suspicion.ageMs() < suspicionMs) return suspicion.server !== server;
    this.#suspicions.delete(this.name);
    return false;
  }

  /** The call ends without an answer, or has proved slow. Its caller may well repeat it. */
  remember(): void {
    const { silent: server, isSlow: isProven } = this;
    if (server !== undefined)
      this.#suspicions.set(this.name, { server, isProven, ageMs: stopwatch() });
  }

  /** A server has answered, or has refused the connection, and so is not held. */
  noteFree(server: Server): void {
    if (this.#suspicions.get(this.name)?.server === server) this.#suspicions.delete(this.name);
  }

  /** A brief attempt has had its answer. The query may still be slow for other inputs. */
  noteQuick(): void {
    if (this.#suspicions.get(this.name)?.isProven === false) this.#suspicions.delete(this.name);
  }
}
