// The causes that a finding can name. docs/reference/findings.md describes each.

/** In the order in which findings are listed. */
export const findingCauses = [
  // Root causes.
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
  'link-cut',
  'disk-full',
  'disk-slow',
  'event-loop-blocked',
  'clock-off',
  'replica-stopped',
  'apply-slow',
  // Their consequences.
  'node-starting',
  'cluster-forming',
  'quorum-lost',
  'quorum-unreachable',
  'no-leader',
  'writes-waiting',
  'range-change-stuck',
  'replica-lagging',
  // What does no harm yet.
  'disk-nearly-full',
  'certificate-expiring',
  'log-long',
  'node-removed',
  'no-report',
] as const;

/** Later releases may add causes. */
export type FindingCause = (typeof findingCauses)[number];
