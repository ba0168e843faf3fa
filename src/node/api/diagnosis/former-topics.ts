// The topics by which release 0.12.0 asks for the sections of a diagnosis and answers with them,
// one for each. Delete this file when nodes of that release no longer work beside this one.

import { type Codec, extensible, list, record, whole } from '../../../base/codec.ts';
import { partitionCountMax } from '../../../cluster/hash-ranges.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { releaseOf, type Topic, tryInquire } from '../../peers/index.ts';
import { conditionTopic } from '../../replica/index.ts';
import type { Api } from '../state/context.ts';
import type { ReplicasRequest } from './replica-report.ts';
import { replicasRequestFields } from './report-codecs.ts';
import { noReplicas, renewSection, type SectionName, type Sections, sections } from './sections.ts';

const formerGeneration = 14;

type FormerTopic<Value> = Topic<ReplicasRequest, Value, Api>;

const noRequest: Codec<ReplicasRequest> = { write: () => {}, read: () => noReplicas };

/** The section `stranded` follows a list of partitions, which this release leaves empty. */
const notes = extensible<{ sharingIds: readonly number[]; stranded: Sections['stranded'] }>(
  { sharingIds: list(whole, partitionCountMax), stranded: sections.stranded.codec },
  { sharingIds: [], stranded: [] },
);

export const formerTopics: { readonly [Name in SectionName]?: FormerTopic<Sections[Name]> } = {
  node: topicOf('node', 'diagnosis.node'),
  states: topicOf('states', 'diagnosis.states'),
  stores: topicOf('stores', 'diagnosis.stores'),
  services: topicOf('services', 'diagnosis.services'),
  incidents: topicOf('incidents', 'diagnosis.incidents'),
  certificates: topicOf('certificates', 'diagnosis.certificates'),
  founder: topicOf('founder', 'diagnosis.founder'),
  overloads: topicOf('overloads', 'diagnosis.overload'),
  registry: topicOf('registry', 'diagnosis.registry'),
  runtime: topicOf('runtime', 'diagnosis.runtime'),
  stranded: {
    ...topicOf('stranded', 'diagnosis.notes'),
    response: {
      write: (writer, stranded) => notes.write(writer, { sharingIds: [], stranded }),
      read: (reader) => notes.read(reader).stranded,
    },
  },
  replicas: {
    ...topicOf('replicas', 'diagnosis.replicas'),
    request: record(replicasRequestFields),
  },
};

export function hasOnlyFormerTopics({ peers }: Api, peer: NodeId): boolean {
  return releaseOf(peers, peer)?.generation === formerGeneration;
}

/** As `askSections`. */
export async function askFormerTopics(
  { peers }: Api,
  peer: NodeId,
  names: readonly SectionName[],
  request: ReplicasRequest,
): Promise<Partial<Sections>> {
  const ask = async (name: SectionName): Promise<unknown> => {
    if (name === 'unreached')
      return (await tryInquire(peers, peer, { topic: conditionTopic, request: undefined }))
        ?.unreached;
    const topic: FormerTopic<unknown> | undefined = formerTopics[name];
    return topic && tryInquire(peers, peer, { topic, request });
  };
  const values = await Promise.all(names.map(ask));
  return Object.fromEntries(names.map((name, at) => [name, values[at]]));
}

function topicOf<Name extends SectionName>(
  section: Name,
  name: string,
): FormerTopic<Sections[Name]> {
  const { codec, of } = sections[section];
  return {
    name,
    callLimit: 'diagnosis',
    request: noRequest,
    response: codec,
    isReadOnly: true,
    async answer(api, request) {
      await renewSection(api, section);
      return of(api, request);
    },
  };
}
