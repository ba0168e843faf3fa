// Shows a benchmark the frames that a node sends and receives.

import type { Frame, Lane, NodeId, Transport } from '../../src/ports/transport.ts';

export type Way = 'sent' | 'received';

export interface WatchedFrame {
  /** The other node. */
  readonly peer: NodeId;
  readonly lane: Lane;
  readonly frame: Frame;
}

/** A transport that does what `transport` does, and calls `onFrame` first. */
export function watchedTransport(
  transport: Transport,
  onFrame: (way: Way, watched: WatchedFrame) => void,
): Transport {
  const { frameBytesMax } = transport;
  return {
    ...(frameBytesMax !== undefined && { frameBytesMax }),
    open: (context) =>
      transport.open({
        ...context,
        receive(peer, lane, frame, sender) {
          onFrame('received', { peer, lane, frame });
          context.receive(peer, lane, frame, sender);
        },
      }),
    setPeer: (peer, endpoint) => transport.setPeer(peer, endpoint),
    send(peer, lane, frame, sent) {
      onFrame('sent', { peer, lane, frame });
      return transport.send(peer, lane, frame, sent);
    },
    close: () => transport.close(),
  };
}
