// Chooses between a plain socket and gRPC, for one lane (a traffic class with its own connection to
// a peer). The socket is tried first. If it is declined, the same attempt continues over gRPC, and
// later attempts begin with gRPC. A node that takes plain sockets advertises this in its gRPC
// response with an "offer", a token that changes when the node restarts. Each new offer causes one
// more try with a socket. If the socket is declined again, a proxy stands between the nodes.
//
// The choice is made before a connection is ready, so it never changes the order of frames.

import { Lane } from '../../ports/transport.ts';
import { connectGrpc } from '../grpc/grpc-connection.ts';
import type {
  Connection,
  ConnectionEvents,
  LaneTarget,
  OpenConnection,
} from '../outbound/peer-lane.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import { connectSocket } from './socket-connection.ts';

/** What one lane has learnt about its peer. */
interface Choice {
  /** Why the last socket was declined; undefined if the next attempt begins with a socket. */
  declinedFor: string | undefined;
  /** The offer that was tried last, unless the peer has answered on a socket since. */
  triedOffer: string | undefined;
  /**
   * The transport that was last logged. It begins as `socket`, since the default needs no event.
   */
  told: 'socket' | 'grpc';
}

/** Makes the function that opens the connections of one lane. */
export function socketOrGrpc(): OpenConnection {
  const choice: Choice = { declinedFor: undefined, triedOffer: undefined, told: 'socket' };
  return (node, target, events) => connect({ node, target, choice }, events);
}

interface ChoosingLane {
  readonly node: NetworkNode;
  readonly target: LaneTarget;
  readonly choice: Choice;
}

function connect(lane: ChoosingLane, events: ConnectionEvents): Connection {
  const { node, target, choice } = lane;
  /**
   * At most one offer is tried per attempt: behind a load balancer, every answer could carry a
   * different one.
   */
  let hasTriedOffer = false;
  let connection = choice.declinedFor === undefined ? overSocket() : overGrpc();
  return { finish: () => connection.finish(), close: () => connection.close() };

  function overSocket(): Connection {
    return connectSocket(node, target, {
      ...events,
      onAccepted(answer, sender) {
        choice.triedOffer = undefined;
        logTransportChange(lane, 'socket');
        events.onAccepted(answer, sender);
      },
      onRefused(error) {
        choice.triedOffer = undefined;
        events.onRefused(error);
      },
      onDeclined(reason) {
        choice.declinedFor = reason;
        connection = overGrpc();
      },
    });
  }

  function overGrpc(): Connection {
    let isOffered = false;
    return connectGrpc(node, target, {
      ...events,
      onAccepted(answer, sender) {
        const reason = isOffered
          ? `something between the nodes does not pass a plain socket: ${choice.declinedFor}`
          : 'the peer was told to use gRPC or REST';
        logTransportChange(lane, 'grpc', reason);
        events.onAccepted(answer, sender);
      },
      onSocketOffer(offer) {
        isOffered = true;
        if (hasTriedOffer || offer === choice.triedOffer) return;
        hasTriedOffer = true;
        choice.triedOffer = offer;
        choice.declinedFor = undefined;
        connection.close();
        connection = overSocket();
      },
    });
  }
}

/** Logs a change. Only the control lane logs, since all lanes take the same network path. */
function logTransportChange(lane: ChoosingLane, transport: Choice['told'], reason?: string): void {
  const { node, target, choice } = lane;
  if (target.lane !== Lane.control || choice.told === transport) return;
  choice.told = transport;
  const { peer, endpoint } = target;
  const fields = { peer, endpoint, transport, ...(reason !== undefined && { reason }) };
  node.context.observer({ level: 'info', name: 'peer-transport-changed', fields });
}
