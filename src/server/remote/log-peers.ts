// Reaches the peers of a node that is being repaired, through their HTTP API.

import * as v from 'valibot';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { httpStatusOf } from '../../base/http-errors.ts';
import { type LogPeer, peerFailure, type RepairPeers } from '../../offline/index.ts';
import { nodeUrl } from '../input/urls.ts';
import {
  bytesOf,
  type Credentials,
  credentialAdvice,
  type HttpReply,
  send,
} from './http-client.ts';

/** Timeout of a request in milliseconds. */
const requestMsMax = 30_000;
/** Maximum size of an answer: enough for the largest possible entry, and for the status of all partitions. */
const answerBytesMax = 67_108_864;

const statusSchema = v.object({
  node: v.string(),
  clusterId: v.string(),
  partitions: v.array(
    v.object({ partition: v.number(), compactedIndex: v.number(), lastApplied: v.number() }),
  ),
});

/**
 * Parses a comma-separated list of URLs.
 *
 * @throws INVALID_OPTION
 */
export function parsePeerUrls(list: string): string[] {
  return list.split(',').map((given) => {
    const text = given.trim();
    if (/^https?:\/\//i.test(text) && URL.canParse(text)) return nodeUrl(text, '--from');
    throw new KommanderError(
      `--from: "${text}" is not a URL of a node's HTTP API, such as http://127.0.0.1:7101`,
      { code: 'INVALID_OPTION', details: { option: 'from', value: text } },
    );
  });
}

/** The nodes whose HTTP APIs are at `urls`. */
export function httpPeers(urls: readonly string[], credentials: Credentials): RepairPeers {
  return { urls, describe: (url) => describePeer(url, credentials) };
}

/** Reads stretches of the log of the node at `url`. */
export function logReader(url: string, credentials: Credentials): LogPeer['readLog'] {
  return async (partitionId, { from, end }) => {
    const path = `/v1/partitions/${partitionId}/log?from=${from}&end=${end}`;
    const { headers, bytes } = await get(url + path, credentials);
    return { clusterId: headers['kommander-cluster'], bytes };
  };
}

async function describePeer(url: string, credentials: Credentials): Promise<LogPeer> {
  const { bytes } = await get(`${url}/v1/status`, credentials);
  const parsed = v.safeParse(statusSchema, jsonOf(bytes));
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

function jsonOf(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(bytes));
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    return undefined;
  }
}

/** The whole answer. The connection may be lost in the middle of it. */
async function get(
  url: string,
  credentials: Credentials,
): Promise<{ readonly headers: HttpReply['headers']; readonly bytes: Uint8Array<ArrayBuffer> }> {
  let reply: HttpReply;
  let bytes: Uint8Array<ArrayBuffer>;
  try {
    reply = await send(url, { signal: AbortSignal.timeout(requestMsMax), credentials });
    bytes = await bytesOf(reply, answerBytesMax);
  } catch (error) {
    const isUnanswered = isKommanderError(error) && error.cause !== undefined;
    const cause = isUnanswered ? error.cause : error;
    throw peerFailure(url, cause instanceof Error ? cause.message : String(cause));
  }
  if (reply.status === 200) return { headers: reply.headers, bytes };
  const text = new TextDecoder().decode(bytes.subarray(0, 500));
  if (reply.status !== httpStatusOf.NOT_AUTHENTICATED)
    throw peerFailure(url, `status ${reply.status}: ${text}`);
  const { details } = (jsonOf(bytes) ?? {}) as { readonly details?: { readonly reason?: unknown } };
  throw peerFailure(url, credentialAdvice(details?.reason, credentials));
}
