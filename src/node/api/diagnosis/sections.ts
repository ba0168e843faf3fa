// The sections of the report that a node gives of itself for diagnosis. Their names travel with
// them (`inquiry.ts`), so a new fact is a new row here. The format of a released section must not
// change.

import { type Codec, flag, list, optional, record, text, whole } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { waitAtMost } from '../../../base/wait-unless.ts';
import { namedLogsMax } from '../../../cluster/named-logs.ts';
import { inquiryTimeoutMs } from '../../peers/index.ts';
import type { LogExtent, Overload, Unreached } from '../../replica/index.ts';
import { logExtents, recentlyUnreached, reviewStranded } from '../../replica/index.ts';
import type { NodeReport, ReplicaReport, StateReport } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { certificateReport, certificateReportCodec } from './certificate-report.ts';
import { editReport, editReportCodec } from './edit-rules.ts';
import type {
  CertificateReport,
  EditReport,
  FrameReport,
  IncidentReport,
  ServiceReport,
  StoreReport,
  StrandedReport,
} from './facts.ts';
import { frameReport, frameReportCodec } from './frame-rules.ts';
import { incidentReports, incidentsCodec } from './incidents.ts';
import { nodeReport } from './node-report.ts';
import { overloadReports, overloadsCodec } from './overload-rules.ts';
import { type ReplicasRequest, replicaReports } from './replica-report.ts';
import { nodeReportCodec, replicaReportsCodec } from './report-codecs.ts';
import { serviceReports, serviceReportsCodec } from './service-report.ts';
import { stateReport, stateReportCodec } from './state-report.ts';
import { storeReports, storeReportsCodec } from './store-reports.ts';
import { strandedReports, strandedReportsCodec } from './stranded-rules.ts';

export interface Sections {
  node: NodeReport;
  /** Lists all states, not only the largest. */
  states: StateReport;
  stores: readonly StoreReport[];
  services: readonly ServiceReport[];
  incidents: readonly IncidentReport[];
  certificates: CertificateReport;
  /** Whether the node would form a cluster by itself on an empty directory. */
  founder: boolean;
  overloads: readonly Overload[];
  /** Why the node's registry keeps failing. */
  registry: string | undefined;
  runtime: string;
  /** The peers that answered the node as their leader, but did not get its entries. */
  unreached: Unreached | undefined;
  frames: FrameReport;
  logs: readonly LogExtent[];
  stranded: readonly StrandedReport[];
  edits: EditReport;
  /** Of the partitions in the request. */
  replicas: readonly ReplicaReport[];
}

export type SectionName = keyof Sections;

interface Section<Value> {
  readonly codec: Codec<Value>;
  /** Renews what `of` reports. It may take long, and goes on if nobody waits for it. */
  readonly renew?: (api: Api) => Promise<void>;
  readonly of: (api: Api, request: ReplicasRequest) => Value;
}

export const sections: { readonly [Name in SectionName]: Section<Sections[Name]> } = {
  node: { codec: nodeReportCodec, of: nodeReport },
  states: { codec: stateReportCodec, of: (api) => stateReport(api, Number.POSITIVE_INFINITY) },
  stores: { codec: storeReportsCodec, of: storeReports },
  services: { codec: serviceReportsCodec, of: serviceReports },
  incidents: { codec: incidentsCodec, of: incidentReports },
  certificates: { codec: certificateReportCodec, of: certificateReport },
  founder: { codec: flag, of: ({ settings }) => settings.foundsAlone },
  overloads: { codec: overloadsCodec, of: overloadReports },
  registry: { codec: optional(text), of: ({ history }) => history.registryFailure },
  runtime: { codec: text, of: ({ settings }) => settings.runtime.name },
  unreached: {
    codec: optional(record<Unreached>({ peers: list(text, memberCountMax), agoMs: whole })),
    of: ({ replicas }) => recentlyUnreached(replicas),
  },
  frames: { codec: frameReportCodec, of: frameReport },
  logs: {
    codec: list(
      record<LogExtent>({ partitionId: whole, firstIndex: whole, bytes: whole }),
      namedLogsMax,
    ),
    of: ({ replicas }) => logExtents(replicas),
  },
  stranded: {
    codec: strandedReportsCodec,
    renew: ({ replicas }) => reviewStranded(replicas),
    of: strandedReports,
  },
  edits: { codec: editReportCodec, of: editReport },
  replicas: { codec: replicaReportsCodec, of: replicaReports },
};

/** The sections that `explain` asks of every member. `replicas` follows in pages. */
export const memberSections: readonly SectionName[] = (
  Object.keys(sections) as SectionName[]
).filter((name) => name !== 'replicas');

/** The request for a report without the section `replicas`. */
export const noReplicas: ReplicasRequest = { partitionIds: [], leaders: [] };

/** Waits for `renew` only so long that an answer is in time. A later report has the result. */
export async function renewSection(api: Api, name: SectionName): Promise<void> {
  const renewing = sections[name].renew?.(api);
  if (renewing !== undefined) await waitAtMost(api.settings.clock, inquiryTimeoutMs / 2, renewing);
}
