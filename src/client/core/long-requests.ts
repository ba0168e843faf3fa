// Shares a browser's connections among the streams and long polls of all tabs. A browser opens six
// connections to a server that speaks HTTP/1.1, for all its tabs together, and a request that stays
// open takes one. So the tabs tell each other of such requests. Only the first few stay open, those
// of visible tabs first. The others end once they have what is new, and ask again after a pause.
// Nothing here is needed for a correct answer, so a lost message does no harm.

import { randomId, speaksHttp2, tab, wallMs } from './runtime.ts';

/** Requests that stay open to one origin. The other connections are for calls, and for polling. */
export const openRequestsMax = 3;
/** Milliseconds between two requests that may not stay open. */
const pollingMs = { visible: 1_000, hidden: 3_000 } as const;

const channelName = 'kommander long requests';

/** A long request's bid for one of the shared connections, which is broadcast to all tabs. */
interface ConnectionClaim {
  readonly id: string;
  /** The server's origin. Undefined: the request takes no connection, or has ended. */
  readonly origin: string | undefined;
  /** The requests with the highest ranks stay open. */
  readonly rank: number;
}

/**
 * A stream or a long poll, through all the requests that it makes. It does nothing outside
 * browsers.
 */
export class LongRequest {
  #ownClaim: ConnectionClaim = { id: randomId(), origin: undefined, rank: 0 };
  readonly #otherClaims = new Map<string, ConnectionClaim>();
  #channel: InstanceType<typeof BroadcastChannel> | undefined;
  #stopListening: (() => void) | undefined;

  /** Whether its requests take a connection that tabs share. */
  get isLimited(): boolean {
    return this.#ownClaim.origin !== undefined;
  }

  get mayStayOpen(): boolean {
    const own = this.#ownClaim;
    const isAhead = ({ id, origin, rank }: ConnectionClaim): boolean =>
      origin === own.origin && (rank === own.rank ? id > own.id : rank > own.rank);
    return [...this.#otherClaims.values()].filter(isAhead).length < openRequestsMax;
  }

  get pauseMs(): number {
    return tab.isHidden() ? pollingMs.hidden : pollingMs.visible;
  }

  /**
   * Records the server of the latest request, and tells the other tabs if it takes a connection.
   */
  noteServer(origin: string, isOnSocket: boolean | undefined): void {
    if (!tab.hasOthers() || isOnSocket || speaksHttp2(origin)) return this.end();
    if (origin === this.#ownClaim.origin) return;
    this.#ownClaim = { ...this.#ownClaim, origin };
    if (this.#channel !== undefined) return this.#channel.postMessage(this.#ownClaim);
    this.#channel = new BroadcastChannel(channelName);
    this.#channel.onmessage = (event) =>
      this.#receiveClaim((event as { data: ConnectionClaim }).data);
    this.#stopListening = tab.onChange((isGone) => this.#broadcastClaim(isGone));
    this.#broadcastClaim(false);
  }

  /** Idempotent. */
  end(): void {
    this.#ownClaim = { ...this.#ownClaim, origin: undefined };
    this.#channel?.postMessage(this.#ownClaim);
    this.#channel?.close();
    this.#channel = undefined;
    this.#stopListening?.();
    this.#otherClaims.clear();
  }

  #broadcastClaim(isGone: boolean): void {
    // Hidden tabs rank below all visible ones, and among them the one that was hidden last comes
    // first.
    const rank = wallMs() / (tab.isHidden() ? 2 : 1);
    this.#ownClaim = { ...this.#ownClaim, rank };
    this.#channel?.postMessage(isGone ? { ...this.#ownClaim, origin: undefined } : this.#ownClaim);
  }

  #receiveClaim(claim: ConnectionClaim): void {
    if (claim.origin === undefined) return void this.#otherClaims.delete(claim.id);
    if (!this.#otherClaims.has(claim.id)) this.#channel?.postMessage(this.#ownClaim);
    this.#otherClaims.set(claim.id, claim);
  }
}
