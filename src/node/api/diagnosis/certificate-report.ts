// Collects, for `kommander explain`, the state of the TLS certificates of a node's peer port
// (`nodes`) and HTTP port. A bad certificate breaks only new connections, so it may go unnoticed
// while the old ones are open. A node cannot know whom its peers trust, so each node fetches the
// certificates that its peers would present next, and validates them against its own files.
//
// A `Topic` is an RPC between nodes. An "end" is an expiry: `end` is the first in a port's own
// chain, and `othersEnd` the first among the CAs that have signed the certificates of others.

import {
  type Codec,
  choice,
  list,
  nothing,
  optional,
  record,
  text,
  whole,
} from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import {
  type CertificateEnd,
  type CertificateProblem,
  type CertificateState,
  type CertificateVerdict,
  certificateFaults,
  ifNear,
  mostUrgent,
  type PeerCertificates,
} from '../../../ports/certificates.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { Topic } from '../../peers/index.ts';
import { otherMembers, tryInquire } from '../../peers/index.ts';
import { nowMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { CertificateReport } from './facts.ts';

/** The pause between two rounds of questions. A large cluster asks less often. */
const pause = { msMin: 2_000, msPerPeer: 200 } as const;
const problemsMax = 16;

const expiryCodec = optional(
  record<Omit<CertificateEnd, 'warnsAtMs'>>({
    role: choice(['own', 'intermediate', 'authority']),
    subject: text,
    file: text,
    endsAtMs: whole,
  }),
);
const problem = record<CertificateProblem>({ kind: choice(certificateFaults), text });
const state = optional(
  record<Omit<CertificateState, 'urgentEnd'>>({
    end: expiryCodec,
    othersEnd: expiryCodec,
    problems: list(problem, problemsMax),
  }),
);

export const certificateReportCodec: Codec<CertificateReport> = record<CertificateReport>({
  nodes: state,
  http: state,
  refusals: list(record({ peer: text, problem }), memberCountMax),
});

export const chainTopic: Topic<void, string | undefined, Api> = {
  name: 'diagnosis.chain',
  callLimit: 'upkeep',
  request: nothing,
  response: optional(text),
  isReadOnly: true,
  answer: (api) => api.peers.transport._certificates?.()?.shownChain(),
};

/** Has only the expiries that are near, because other nodes do not know the lifetimes. */
export function certificateReport(api: Api): CertificateReport {
  const { http, verdicts } = api.certificates;
  const localCertificates = api.peers.transport._certificates?.()?.state();
  const peerEnds = [...verdicts.values()].map((verdict) => verdict.end);
  const wallMs = api.settings.clock.wallMs();
  const reported = (port: CertificateState, others: typeof peerEnds): CertificateState => ({
    end: ifNear(port.urgentEnd, wallMs),
    othersEnd: ifNear(mostUrgent([port.othersEnd, ...others], wallMs), wallMs),
    problems: port.problems,
  });
  return {
    nodes: localCertificates && reported(localCertificates, peerEnds),
    http: http && reported(http, []),
    refusals: [...verdicts].flatMap(([peer, { problem }]) => (problem ? { peer, problem } : [])),
  };
}

/** The HTTP port may run in another thread, so it reports each change of its certificates. */
export function noteHttpCertificates({ certificates }: Api, http: CertificateState): void {
  certificates.http = http;
}

/** Called once per election timeout. */
export function watchPeerCertificates(api: Api): void {
  if (nowMs(api) < api.certificates.dueMs) return;
  const localCertificates = api.peers.transport._certificates?.();
  if (localCertificates !== undefined) void validatePeers(api, localCertificates);
}

/** Rejects only on a bug. */
async function validatePeers(api: Api, localCertificates: PeerCertificates): Promise<void> {
  const { certificates } = api;
  const peers = otherMembers(api.peers);
  const verdicts = new Map<NodeId, CertificateVerdict>();
  certificates.dueMs = Number.POSITIVE_INFINITY;
  await Promise.all(
    peers.map(async (peer) => {
      const chain = await tryInquire(api.peers, peer, { topic: chainTopic, request: undefined });
      // A peer without a connection is skipped: the failed attempts to connect tell what is wrong.
      if (chain === undefined) return;
      const verdict = localCertificates.judgePeer(peer, chain);
      verdicts.set(peer, verdict);
      const message = verdict.problem?.text;
      if (message !== undefined && message !== certificates.verdicts.get(peer)?.problem?.text)
        api.observe({ level: 'warn', name: 'certificate-unusable', fields: { peer, message } });
    }),
  );
  certificates.verdicts = verdicts;
  certificates.dueMs = nowMs(api) + Math.max(pause.msMin, pause.msPerPeer * peers.length);
}
