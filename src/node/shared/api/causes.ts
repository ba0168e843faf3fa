// The causes that a finding can name. docs/reference/metrics.md#findings describes each.

/** The causes, in the order in which findings are listed. */
export const findingCauses = [
  // Causes of outages, then their consequences.
  'node-failed',
  'directory-emptied',
  'directory-refused',
  'certificate-expired',
  'certificate-refused',
  'wrong-secret',
  'node-mismatched',
  'node-down',
  'connection-dropped',
  'node-unreachable',
  'disk-full',
  'memory-full',
  'replica-stopped',
  'upgrade-needed',
  'database-damaged',
  'replica-in-doubt',
  'replicas-differ',
  'node-starting',
  'cluster-forming',
  'quorum-lost',
  'quorum-unreachable',
  'machine-not-placed',
  'consumer-overtaken',
  // Causes of delays, then their consequences.
  'link-cut',
  'disk-slow',
  'event-loop-blocked',
  'apply-slow',
  'no-leader',
  'writes-waiting',
  'range-change-stuck',
  'replica-lagging',
  // Problems that do not stop any write yet.
  'consumer-stuck',
  'events-failed',
  'timer-failed',
  'version-held-back',
  'host-shared',
  'apply-bug',
  'digest-failed',
  'database-disturbed',
  'clock-off',
  'disk-nearly-full',
  'memory-nearly-full',
  'certificate-expiring',
  'log-long',
  'clock-jumped',
  'node-removed',
  'no-report',
] as const;

/** Later releases may add causes. */
export type FindingCause = (typeof findingCauses)[number];
