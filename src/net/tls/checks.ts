// Tracks the problems and expiry dates ("ends") of the TLS certificates in use, for the log and the
// diagnosis. A "loss" is a name or a trusted CA that the previous files had, and the new ones lack.
// Nothing here decides whom a connection accepts.

import { X509Certificate } from 'node:crypto';
import type { DetailedPeerCertificate, TLSSocket } from 'node:tls';
import { isKommanderError } from '../../base/errors.ts';
import { certificateWarningMs } from '../../base/thresholds.ts';
import {
  type CertificateEnd,
  type CertificateProblem,
  type CertificateState,
  type CertificateVerdict,
  earliestExpiry,
  ifNear,
  mostUrgent,
  type PeerCertificates,
} from '../../ports/certificates.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import type { NodeId } from '../../ports/transport.ts';
import { belongsTo, fingerprintOf, ownerNames, pinnedKeys } from './certificate-owner.ts';
import { certificatesOf, clockSlackMs } from './contents.ts';
import { type Audience, type Inspection, lossesOf } from './inspection.ts';
import { type Chain, endMsOf, gapText, isSame, nameText, signerPath } from './signers.ts';

const dayMs = 86_400_000;
const nodeNames = /DNS:|URI:urn:kommander:node:/;

export const checkLimits = {
  /** How many different certificates of open connections are kept. */
  callersMax: 256,
  /** How many of those are named as problems. */
  namedCallersMax: 4,
  /** How many certificates of the other side's chain are examined. */
  chainLengthMax: 8,
  /**
   * The HTTP port's certificate may lose a name or change its CA on purpose, so such a loss
   * is reported only for this long.
   */
  clientLossMs: 86_400_000,
} as const;

export interface ChecksContext extends Audience {
  readonly clock: Clock;
  readonly observer: Observer;
}

interface Caller {
  readonly chain: Chain;
  verdict: CertificateVerdict;
  socketCount: number;
}

export class CertificateChecks implements PeerCertificates {
  readonly #context: ChecksContext;
  #current: Inspection;
  /**
   * The last files that had lost neither a name nor their CA. New files are compared with
   * these.
   */
  #baseline: Inspection;
  #regressions: readonly CertificateProblem[] = [];
  #lostAtMs = 0;
  /** Why the files could not be used at the last read. */
  #readError: string | undefined;
  /** By the fingerprint of the certificate. */
  readonly #callers: Map<string, Caller> = new Map();
  #loggedTexts: readonly string[] = [];
  /**
   * The expiry that the last warning was about, and when the warning was logged, on the monotonic
   * clock.
   */
  #expiryWarning: { readonly endsAtMs: number; readonly atMs: number } | undefined;

  constructor(context: ChecksContext, first: Inspection) {
    this.#context = context;
    this.#current = first;
    this.#baseline = first;
  }

  get isUnread(): boolean {
    return this.#readError !== undefined;
  }

  /** Switches to newly loaded files, and re-evaluates losses and open connections against them. */
  take(next: Inspection): void {
    const { clock } = this.#context;
    this.#readError = undefined;
    this.#current = next;
    this.#regressions = lossesOf({ former: this.#baseline, next }, this.#context, clock.wallMs());
    this.#lostAtMs = clock.monotonicMs();
    if (this.#regressions.length === 0) this.#baseline = next;
    for (const caller of this.#callers.values()) caller.verdict = this.#verify(caller.chain);
  }

  noteUnread(message: string): void {
    if (message === this.#readError) return;
    this.#readError = message;
    this.#context.observer({ level: 'warn', name: 'certificate-not-read', fields: { message } });
  }

  /** Keeps the certificate of an accepted caller while its connection is open. */
  noteCaller(socket: TLSSocket): void {
    const presented = socket.destroyed ? undefined : socket.getPeerCertificate(true);
    if (presented?.raw === undefined) return;
    // A peer is judged by the certificate that it would show next, and not by the one of this
    // connection, so its certificate is not kept.
    if (!this.#context.isForClients && nodeNames.test(presented.subjectaltname ?? '')) return;
    const { fingerprint256: key } = presented;
    let caller = this.#callers.get(key);
    if (caller === undefined) {
      if (this.#callers.size >= checkLimits.callersMax) return;
      const chain = chainOf(presented);
      caller = { chain, verdict: this.#verify(chain), socketCount: 0 };
      this.#callers.set(key, caller);
    }
    const kept = caller;
    kept.socketCount += 1;
    socket.once('close', () => {
      if (--kept.socketCount === 0) this.#callers.delete(key);
    });
  }

  /** Logs what is new. Called regularly, because time alone changes the state. */
  review(): CertificateState {
    const { clock, observer, isForClients } = this.#context;
    if (isForClients && clock.monotonicMs() - this.#lostAtMs >= checkLimits.clientLossMs) {
      this.#regressions = [];
      this.#baseline = this.#current;
    }
    const state = this.state();
    const texts = state.problems.flatMap(({ kind, text }) => (kind === 'unread' ? [] : text));
    for (const message of texts.filter((text) => !this.#loggedTexts.includes(text)))
      observer({ level: 'warn', name: 'certificate-unusable', fields: { message } });
    this.#loggedTexts = texts;
    const first = earliestExpiry(
      [state.urgentEnd, state.othersEnd].map((end) => ifNear(end, clock.wallMs())),
    );
    if (first !== undefined) this.#warnOfExpiry(first);
    return state;
  }

  state(): CertificateState {
    const { path, usageProblem } = this.#current;
    const verdicts = [...this.#callers.values()].map(({ verdict }) => verdict);
    const refused = verdicts.flatMap(({ problem }) => problem ?? []);
    const problems: (CertificateProblem | undefined)[] = [
      this.#readError === undefined ? undefined : { kind: 'unread', text: this.#readError },
      ...this.#regressions,
      usageProblem,
      path && this.#notYetValidProblem(path.certificates),
      ...refused.slice(0, checkLimits.namedCallersMax).map(({ text }) => ({
        kind: 'caller' as const,
        text: `an open connection could not be made again: ${text}`,
      })),
    ];
    const ownEnds = path === undefined ? [] : this.#ownExpiries(path.certificates);
    const wallMs = this.#context.clock.wallMs();
    return {
      end: earliestExpiry(ownEnds),
      urgentEnd: mostUrgent(ownEnds, wallMs),
      othersEnd: mostUrgent([this.#lastCaExpiry(), ...verdicts.map(({ end }) => end)], wallMs),
      problems: problems.flatMap((problem) => problem ?? []),
    };
  }

  /**
   * The chain that this node presents, as PEM. It is not the file's text, because the file may also
   * hold the key.
   */
  shownChain(): string {
    return this.#current.contents.presentedChain.slice(0, checkLimits.chainLengthMax).join('');
  }

  judgePeer(nodeId: NodeId, pem: string): CertificateVerdict {
    try {
      const [leaf, ...others] = certificatesOf('certificateFile', `the chain of ${nodeId}`, pem);
      return this.#verify([leaf, ...others.slice(0, checkLimits.chainLengthMax - 1)], nodeId);
    } catch (error) {
      if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
      return refusal('untrusted', error.message);
    }
  }

  #warnOfExpiry({ file, endsAtMs }: CertificateEnd): void {
    const { clock, observer } = this.#context;
    const last = this.#expiryWarning;
    if (last?.endsAtMs === endsAtMs && clock.monotonicMs() - last.atMs < dayMs) return;
    this.#expiryWarning = { endsAtMs, atMs: clock.monotonicMs() };
    const fields = { file, endsOn: dayOf(endsAtMs) };
    observer({ level: 'warn', name: 'certificate-ends-soon', fields });
  }

  #verify(chain: Chain, nodeId?: NodeId): CertificateVerdict {
    const { files, contents } = this.#current;
    const [leaf] = chain;
    const pinned = pinnedKeys(files);
    if (pinned !== undefined) {
      const key = fingerprintOf(leaf);
      // The node's own key counts too, because a node that joins may call its own address.
      const isKnown = pinned.has(key) || key === fingerprintOf(contents.certificate);
      if (nodeId === undefined ? isKnown : belongsTo(leaf, nodeId, pinned))
        return { problem: undefined, end: undefined };
      return refusal('untrusted', `the key ${key} is not in pins${nodeId ? ` for ${nodeId}` : ''}`);
    }
    const owner = nodeId ?? ownerNames(leaf, undefined)[0];
    const path = signerPath(chain, contents.trustedCas, this.#context.clock.wallMs());
    if (!path.isTrusted)
      return refusal(
        'untrusted',
        `the certificate of ${owner} leads to no CA in ${files.caFile}: ${gapText(path, contents.trustedCas)}`,
      );
    if (nodeId !== undefined && !belongsTo(leaf, nodeId, undefined))
      return refusal('names', `the certificate of ${nodeId} lacks the DNS name ${nodeId}`);
    const authorities = path.certificates.filter((each) => includes(contents.trustedCas, each));
    return {
      problem: this.#notYetValidProblem(path.certificates),
      end: mostUrgent(
        authorities.map((each) => endOf(each, 'authority', files.caFile)),
        this.#context.clock.wallMs(),
      ),
    };
  }

  #notYetValidProblem(certificates: Chain): CertificateProblem | undefined {
    const latestMs = this.#context.clock.wallMs() + clockSlackMs;
    const early = certificates.find(({ validFromDate }) => validFromDate.getTime() > latestMs);
    if (early === undefined) return undefined;
    const text = `the certificate ${nameText(early.subject)} is not valid before ${early.validFromDate.toISOString()}`;
    return { kind: 'early', text };
  }

  #ownExpiries([leaf, ...signers]: Chain): CertificateEnd[] {
    const { files, contents, caFile } = this.#current;
    return [
      endOf(leaf, 'own', files.certificateFile),
      ...signers.map((signer) =>
        includes(contents.presentedChain, signer) && !includes(contents.trustedCas, signer)
          ? endOf(signer, 'intermediate', files.certificateFile)
          : endOf(signer, 'authority', caFile),
      ),
    ];
  }

  /**
   * The expiry of the CA that expires last, after which nobody is accepted. One that expires
   * earlier may be an unused leftover.
   */
  #lastCaExpiry(): CertificateEnd | undefined {
    const { mode, isForClients } = this.#context;
    const { files, contents } = this.#current;
    const [last] = contents.trustedCas.toSorted((a, b) => endMsOf(b) - endMsOf(a));
    const checksOthers = mode === 'mtls' || !isForClients;
    return last && checksOthers ? endOf(last, 'authority', files.caFile) : undefined;
  }
}

export function dayOf(timeMs: number): string {
  return new Date(timeMs).toISOString().slice(0, 10);
}

function endOf(
  certificate: X509Certificate,
  role: CertificateEnd['role'],
  file = '',
): CertificateEnd {
  const endsAtMs = Math.max(0, endMsOf(certificate));
  const warnsAtMs = endsAtMs - certificateWarningMs(certificate);
  return { role, subject: nameText(certificate.subject), file, endsAtMs, warnsAtMs };
}

function includes(certificates: readonly X509Certificate[], one: X509Certificate): boolean {
  return certificates.some((each) => isSame(each, one));
}

function refusal(kind: CertificateProblem['kind'], text: string): CertificateVerdict {
  return { problem: { kind, text }, end: undefined };
}

/** The chain ends at a root, which Node.js makes its own issuer. */
function chainOf(presented: DetailedPeerCertificate): Chain {
  const chain: [X509Certificate, ...X509Certificate[]] = [new X509Certificate(presented.raw)];
  for (let last = presented; chain.length < checkLimits.chainLengthMax;) {
    const signer: DetailedPeerCertificate | undefined = last.issuerCertificate;
    if (signer === undefined || signer === last) break;
    chain.push(new X509Certificate(signer.raw));
    last = signer;
  }
  return chain;
}
