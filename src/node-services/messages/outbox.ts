// Asks the state machine of a partition for its unsent messages, on behalf of the relay that
// delivers them (`relay.ts`). The machine may be in another thread.

import type { Api } from '../../node/api/index.ts';
import { isAtVersion, partitionMoved, routedVersion } from '../../node/replica/index.ts';
import type { CallAnswer } from '../../services/instance.ts';
import { encodeRequest } from '../../services/service/formats.ts';
import type { Parsed, Relayed } from '../../services/service/message-formats.ts';
import {
  type OutboxPage,
  type OutboxRequest,
  outboxCall,
  type PendingRequest,
} from '../../services/service/messages/outbox.ts';
import { dataCodec } from '../../services/table/data-codec.ts';
import type { Relay } from '../state.ts';

/** The messages that follow those which the relay has read. @throws PARTITION_MOVED */
export function readOutboxPage(
  api: Api,
  relay: Relay,
  watched: readonly Relayed[],
): Promise<OutboxPage> {
  const places = watched.map(({ position, from }) => ({ position, key: from }));
  return ask(api, relay, { after: relay.position, watched: places });
}

/**
 * The result of parsing a message with its asynchronous schemas; null if it has left the journal.
 * @throws PARTITION_MOVED
 */
export function parseAsync(api: Api, relay: Relay, message: Relayed): Promise<Parsed | null> {
  return ask(api, relay, { pending: { position: message.position, key: message.from } });
}

/** An answer counts only if the state had the range of the relay throughout. */
async function ask<Reply>(
  api: Api,
  { partition, range }: Relay,
  request: OutboxRequest | PendingRequest,
): Promise<Reply> {
  const { applied } = partition.keyRange;
  const check = (): void => {
    const isSame = partition.keyRange.applied === applied && range.endHash > 0;
    if (!isSame || !isAtVersion(partition, routedVersion(api.replicas, partition.id)))
      throw partitionMoved(partition.id);
  };
  const call = { name: outboxCall, key: '', firstVersion: 1, lastVersion: 1, inputs: [request] };
  check();
  const bytes = await partition.machine?.query?.(encodeRequest(call, 0));
  check();
  return JSON.parse((dataCodec.decode(bytes as Uint8Array) as CallAnswer)[1] as string) as Reply;
}
