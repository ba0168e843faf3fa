// What a node keeps of its calls to peers.

import type { Codec } from '../../base/codec.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { Wait } from '../shared/wait.ts';

/** The calls that wait for their responses, by request id. There are at most `queuedEntriesMax`, and `upkeepCallsMax` more for upkeep. */
export type PeerCalls = Map<number, { readonly peer: NodeId; readonly wait: Wait<Uint8Array> }>;

/** How this node answers each topic, by its name. */
export type Answers = Map<
  string,
  {
    readonly request: Codec<unknown>;
    readonly response: Codec<unknown>;
    readonly answer: (request: unknown, from: NodeId) => unknown;
  }
>;
