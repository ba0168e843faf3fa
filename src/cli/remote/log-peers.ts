// Reaches the peers of a node that is being repaired, through their HTTP API.

import * as v from 'valibot';
import { isKommanderError } from '../../base/errors.ts';
import { httpStatusOf } from '../../base/http-errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { fieldsIn } from '../../client/protocol/answers.ts';
import { type LogPeer, peerFailure, type RepairPeers } from '../../offline/index.ts';
import {
  bytesOf,
  type Credentials,
  credentialAdvice,
  type HttpReply,
  send,
} from './http-client.ts';
import { answerBytesMax, requestMsMax } from './requests.ts';

const statusSchema = v.object({
  node: v.string(),
  clusterId: v.string(),
  partitions: v.array(
    v.object({ partition: v.number(), compactedIndex: v.number(), lastApplied: v.number() }),
  ),
});

/** The nodes whose HTTP APIs are at `urls`. */
export function httpPeers(urls: readonly string[], credentials: Credentials): RepairPeers {
  return { urls, describe: (url) => describePeer(url, credentials) };
}

/** Reads ranges of the log of the node at `url`. */
export function logReader(url: string, credentials: Credentials): LogPeer['readLog'] {
  return async (partitionId, { from, end }) => {
    const path = `/v1/partitions/${partitionId}/log?from=${from}&end=${end}`;
    const { headers, bytes } = await get(url + path, credentials);
    return { clusterId: headers['kommander-cluster'], bytes };
  };
}

async function describePeer(url: string, credentials: Credentials): Promise<LogPeer> {
  const { bytes } = await get(`${url}/v1/status`, credentials);
  const parsed = v.safeParse(statusSchema, fieldsIn(bytes.toString()));
  if (!parsed.success) throw peerFailure(url, 'its status is not that of a node');
  const { node, clusterId, partitions } = parsed.output;
  return {
    url,
    readLog: logReader(url, credentials),
    nodeId: node,
    clusterId,
    partitions: new Map(partitions.map(({ partition, ...positions }) => [partition, positions])),
  };
}

/** The whole answer. The connection may be lost in the middle of it. */
async function get(
  url: string,
  credentials: Credentials,
): Promise<{ readonly headers: HttpReply['headers']; readonly bytes: Buffer<ArrayBuffer> }> {
  let reply: HttpReply;
  let bytes: Buffer<ArrayBuffer>;
  try {
    reply = await send(url, { signal: AbortSignal.timeout(requestMsMax), credentials });
    bytes = await bytesOf(reply, answerBytesMax);
  } catch (error) {
    const isUnanswered = isKommanderError(error) && error.cause !== undefined;
    const cause = isUnanswered ? error.cause : error;
    throw peerFailure(url, messageOf(cause));
  }
  if (reply.status === 200) return { headers: reply.headers, bytes };
  const text = bytes.toString('utf8', 0, 500);
  if (reply.status !== httpStatusOf.NOT_AUTHENTICATED)
    throw peerFailure(url, `status ${reply.status}: ${text}`);
  const { details } = fieldsIn(bytes.toString()) as {
    readonly details?: { readonly reason?: unknown };
  };
  throw peerFailure(url, credentialAdvice(details?.reason, credentials));
}
