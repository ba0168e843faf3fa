// Asks other nodes with the credentials of a node that may be running. It sends only the question `lookup`, which changes
// nothing; the handshake of a peer would make the cluster take this process for a copy of the node.

import type { KommanderError } from '../../base/errors.ts';
import { askNode, type Heard } from '../../node/control/joining/questions.ts';
import { silentObserver } from '../../ports/observer.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';
import { systemClock as clock } from '../../time/system-clock.ts';
import { QuestionClient } from '../../transport/direct/request-client.ts';
import { openSecurity } from '../../transport/security/security.ts';
import { SessionMonitor } from '../../transport/shared/session-monitor.ts';
import { checkedOptions } from '../../transport/shared/transport-options.ts';
import { isIdList } from '../options/discovery.ts';
import type { ServeOptions } from '../options/serve.ts';
import { nodeSecurityOf } from '../serve/security.ts';

export interface Address {
  readonly endpoint: Endpoint;
  /** The node that should be there, if the options tell. */
  readonly nodeId?: NodeId;
}

export interface Reply extends Address {
  readonly answer: Heard | KommanderError;
  readonly askedAtMs: number;
  /** With connecting and authenticating. */
  readonly tookMs: number;
}

/** The addresses of other nodes in the options. Those that a discovery or a peer would tell are never contacted. */
export function givenPeers({ nodeId: own, advertise, members, join }: ServeOptions): Address[] {
  if (typeof join === 'object')
    return join.flatMap((endpoint) => (endpoint === advertise ? [] : { endpoint }));
  if (members === undefined || isIdList(members)) return [];
  return Object.entries(members).flatMap(([nodeId, endpoint]) =>
    nodeId === own ? [] : { nodeId, endpoint },
  );
}

/** Asks all at once, within the transport's bounds on the number and time of questions. @throws INVALID_OPTION */
export async function askAt(
  options: ServeOptions,
  addresses: readonly Address[],
): Promise<Reply[]> {
  const { nodeId } = options;
  const settings = checkedOptions({});
  const security = await openSecurity(nodeSecurityOf(options), {
    nodeId,
    clock,
    observer: silentObserver,
  });
  const sessions = new SessionMonitor(clock, settings.connectTimeoutMs);
  const client = new QuestionClient({
    settings,
    security,
    sessions,
    context: { clock, identity: { nodeId } },
  });
  const ask = async (address: Address): Promise<Reply> => {
    const [askedAtMs, beganMs] = [clock.wallMs(), clock.monotonicMs()];
    const answer = await askNode(client, address.endpoint, { kind: 'lookup', endpoint: undefined });
    return { ...address, answer, askedAtMs, tookMs: clock.monotonicMs() - beganMs };
  };
  const replies = await Promise.all(addresses.map(ask));
  sessions.close();
  security.close();
  return replies;
}
