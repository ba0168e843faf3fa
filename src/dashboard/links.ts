// Links a finding (a diagnosed problem, as in `kommander explain`) to the page that shows it. The
// link is derived from the finding's cause and partitions, never from its text.

import type { ClusterOverview, Finding, FindingCause } from '../index.ts';
import { hrefOf } from './address.ts';
import type { Section } from './page.ts';

export interface Link {
  readonly section: Section;
  readonly href: string;
  readonly text: string;
  /** If the page is one of a service. */
  readonly machine?: string;
  /** The page shows data of the application. */
  readonly needsFullAccess?: boolean;
}

const queues: Link = { section: 'queues', href: hrefOf(['queues']), text: 'Show the queues' };
const schedules: Link = { ...queues, text: 'Show the schedules' };
const workflows: Link = {
  section: 'workflows',
  href: hrefOf(['workflows']),
  text: 'Show the workflows',
  needsFullAccess: true,
};

const fixedLinks: Partial<Record<FindingCause, Link>> = {
  'backup-keep-unclear': { section: 'backup', href: hrefOf(['backup']), text: 'Show the backup' },
  'backup-damaged': { section: 'backup', href: hrefOf(['backup']), text: 'Show the backup' },
  'backup-behind': { section: 'backup', href: hrefOf(['backup']), text: 'Show the backup' },
  'jobs-failed': queues,
  'jobs-waiting': queues,
  'queues-nearly-full': queues,
  'queue-paused': queues,
  'schedule-overdue': schedules,
  'schedule-failed': schedules,
  'runs-failed': {
    ...workflows,
    href: hrefOf(['workflows'], { status: 'failed' }),
    text: 'Show the failed runs',
  },
  'runs-stranded': workflows,
  'run-ids-dropped': workflows,
  'runs-dropped': workflows,
};

const serviceCauses: ReadonlySet<FindingCause> = new Set([
  'consumer-overtaken',
  'consumer-stuck',
  'events-failed',
  'messages-waiting',
  'messages-looping',
  'timer-failed',
  'service-unhealthy',
  'slow-command',
  'slow-migration',
  'slow-query',
  'build-refused',
  'version-held-back',
  'state-lacks-fields',
  'apply-bug',
  'query-bug',
] as const);

/** Undefined for a finding about a node as a whole, which the overview shows. */
export function linkOf(finding: Finding, cluster: ClusterOverview): Link | undefined {
  const { cause, partitionIds = [] } = finding;
  const fixed = fixedLinks[cause];
  if (fixed !== undefined) return fixed;
  const isOfService = serviceCauses.has(cause) || cause === 'messages-failed';
  const serviceLink = isOfService ? serviceLinkOf(finding, cluster) : undefined;
  if (serviceLink !== undefined) return serviceLink;
  const [first, second] = partitionIds;
  if (first === undefined) return undefined;
  const partition = second === undefined ? String(first) : undefined;
  return {
    section: 'partitions',
    href: hrefOf(['partitions'], { partition }),
    text: partition === undefined ? 'Show the partitions' : `Show partition ${partition}`,
  };
}

/** Undefined unless all partitions of the finding are those of one service. */
function serviceLinkOf(finding: Finding, cluster: ClusterOverview): Link | undefined {
  const ids = new Set(finding.partitionIds);
  const owners = cluster.partitions.filter(({ partitionId }) => ids.has(partitionId));
  const [machine, other] = new Set(owners.map((each) => each.machine));
  if (machine === undefined || other !== undefined) return undefined;
  const link = (text: string, ...path: string[]): Link => ({
    section: 'services',
    machine,
    href: hrefOf(['services', machine, ...path]),
    text,
    needsFullAccess: path.length > 0,
  });
  // The recipes may have failed messages too, although they are no service.
  if (finding.cause === 'messages-failed') return link('Show the failed messages', 'messages');
  const service = cluster.services?.find((each) => each.machine === machine);
  const [consumer, second] = service?.consumers.filter(({ failedCount }) => failedCount > 0) ?? [];
  if (finding.cause === 'events-failed' && consumer !== undefined && second === undefined)
    return link('Show the failed events', 'events', consumer.name);
  return service && link('Show the service');
}

/** The findings that lead to a section, or to one service in it. */
export function findingsOf(
  cluster: ClusterOverview,
  section: Section,
  machine?: string,
): Finding[] {
  return cluster.findings.filter((finding) => {
    const link = linkOf(finding, cluster);
    return link?.section === section && (machine === undefined || link.machine === machine);
  });
}

/** Undefined if there is nothing to do. */
export function worstOf(findings: readonly Finding[]): 'critical' | 'warning' | undefined {
  return (['critical', 'warning'] as const).find((tone) =>
    findings.some(({ severity }) => severity === tone),
  );
}
