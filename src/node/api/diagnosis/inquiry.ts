// The one call by which a node gets a peer's report for diagnosis. The caller names the sections
// that it wants (`sections.ts`), and the peer leaves out those that its release lacks.
//
// One section must not cost the caller the others. So the peer defers a section that is slow, too
// large or failing, and the caller asks for that one alone.

import { MalformedBytesError } from '../../../base/bytes.ts';
import { block, decode, encode, extensible, list, record, text } from '../../../base/codec.ts';
import { waitAtMost } from '../../../base/wait-unless.ts';
import type { NodeId } from '../../../ports/transport.ts';
import {
  exceededFrameLimit,
  inquiryObstacle,
  inquiryTimeoutMs,
  type Topic,
  tryCallPeer,
} from '../../peers/index.ts';
import { limitsIn } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { ReplicasRequest } from './replica-report.ts';
import { replicasRequestFields } from './report-codecs.ts';
import { noReplicas, renewSection, type SectionName, type Sections, sections } from './sections.ts';

const inquiryLimits = {
  /** In one request. It leaves room for those of later releases. */
  sectionsMax: 256,
  /** How long the other sections wait for one that is being renewed. */
  renewalMsMax: 50,
} as const;

/** What an answer takes for each section besides its name and bytes, at most. */
const sectionOverheadBytes = 16;

interface Inquiry extends ReplicasRequest {
  readonly names: readonly string[];
}

interface EncodedSection {
  readonly name: string;
  readonly bytes: Uint8Array;
}

interface Answer {
  readonly given: readonly EncodedSection[];
  readonly deferred: readonly string[];
}

const namesCodec = list(text, inquiryLimits.sectionsMax);

export const diagnosisTopic: Topic<Inquiry, Answer, Api> = {
  name: 'diagnosis',
  callLimit: 'diagnosis',
  request: extensible<Inquiry>(
    { names: namesCodec, ...replicasRequestFields },
    { names: [], ...noReplicas },
  ),
  response: extensible<Answer>(
    {
      given: list(record<EncodedSection>({ name: text, bytes: block }), inquiryLimits.sectionsMax),
      deferred: namesCodec,
    },
    { given: [], deferred: [] },
  ),
  isReadOnly: true,
  answer: answerInquiry,
};

/** The sections that the peer has given within `inquiryTimeoutMs`; none if it cannot be asked. */
export async function askSections(
  api: Api,
  peer: NodeId,
  names: readonly SectionName[],
  request: ReplicasRequest = noReplicas,
): Promise<Partial<Sections>> {
  if (inquiryObstacle(api.peers, peer) !== undefined) return {};
  const limits = limitsIn(api, inquiryTimeoutMs);
  const ask = (asked: readonly string[]): Promise<Answer | undefined> =>
    tryCallPeer(api.peers, peer, {
      topic: diagnosisTopic,
      request: { ...request, names: asked },
      limits,
    });
  const first = await ask(names);
  const deferred = names.filter((name) => first?.deferred.includes(name));
  const answers = [first, ...(await Promise.all(deferred.map((name) => ask([name]))))];
  return decodeSections(answers.flatMap((answer) => answer?.given ?? []));
}

/** Leaves out a section that is unknown or malformed, as if the peer had not given it. */
function decodeSections(encoded: readonly EncodedSection[]): Partial<Sections> {
  const decoded: Partial<Record<SectionName, unknown>> = {};
  for (const { name, bytes } of encoded) {
    try {
      if (isSectionName(name)) decoded[name] = decode<unknown>(sections[name].codec, bytes);
    } catch (error) {
      if (!(error instanceof MalformedBytesError)) throw error;
    }
  }
  return decoded as Partial<Sections>;
}

async function answerInquiry(api: Api, inquiry: Inquiry, from: NodeId): Promise<Answer> {
  const names = [...new Set(inquiry.names)].filter(isSectionName);
  const [only] = names;
  if (only !== undefined && inquiry.names.length === 1) {
    await renewSection(api, only);
    return { given: [encodeSection(api, only, inquiry)], deferred: [] };
  }
  const given: EncodedSection[] = [];
  const deferred: string[] = [];
  let byteCount = names.reduce((sum, name) => sum + name.length + sectionOverheadBytes, 0);
  for (const name of names) {
    const section = await tryEncodeSection(api, name, inquiry);
    const countWith = byteCount + (section?.bytes.byteLength ?? 0);
    if (section === undefined || exceededFrameLimit(api.peers, from, countWith) !== undefined)
      deferred.push(name);
    else {
      given.push(section);
      byteCount = countWith;
    }
  }
  return { given, deferred };
}

/** Undefined if the section is slow or fails. */
async function tryEncodeSection(
  api: Api,
  name: SectionName,
  request: ReplicasRequest,
): Promise<EncodedSection | undefined> {
  try {
    const renewing = sections[name].renew?.(api);
    const isReady =
      renewing === undefined ||
      (await waitAtMost(api.settings.clock, inquiryLimits.renewalMsMax, renewing));
    return isReady ? encodeSection(api, name, request) : undefined;
  } catch {
    // The error comes again when the section is asked for alone, and is logged then.
    return undefined;
  }
}

function encodeSection<Name extends SectionName>(
  api: Api,
  name: Name,
  request: ReplicasRequest,
): EncodedSection {
  const { codec, of } = sections[name];
  return { name, bytes: encode(codec, of(api, request)) };
}

function isSectionName(name: string): name is SectionName {
  return Object.hasOwn(sections, name);
}
