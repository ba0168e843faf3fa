// Environment variables as a source of options: finds unknown ones, and removes the quotes and
// blanks that files of variables leave in the values.

import { usageError } from '../../base/usage-error.ts';

/**
 * The variables of commands that ask a cluster. `serve` accepts and ignores them, so that one
 * environment serves a node and the commands beside it.
 */
export const clientVariables = {
  url: 'KOMMANDER_URL',
  profile: 'KOMMANDER_PROFILE',
  profileFile: 'KOMMANDER_PROFILE_FILE',
  /** The library reads this one in a node too. */
  unused: 'KOMMANDER_UNUSED',
  /** Set for a program that runs under a lease, which may be `kommander` again. */
  fencingToken: 'KOMMANDER_FENCING_TOKEN',
  jobId: 'KOMMANDER_JOB_ID',
  jobAttempt: 'KOMMANDER_JOB_ATTEMPT',
} as const;

/** Also an option of `serve`. */
export const tokenVariable = 'KOMMANDER_HTTP_TOKEN';

export type Environment = Readonly<Record<string, string | undefined>>;

/**
 * Refuses unknown variables that begin with `KOMMANDER_`: a misspelt one must not be ignored.
 *
 * @throws INVALID_OPTION
 */
export function checkVariables(environment: Environment, known: readonly string[]): void {
  const unknown = Object.entries(environment).flatMap(([name, value = '']) =>
    name.startsWith('KOMMANDER_') && !known.includes(name) && !isOfService(name, value)
      ? [name]
      : [],
  );
  const [option] = unknown;
  if (option === undefined) return;
  throw usageError(
    `unknown environment variable ${unknown.join(', ')}\nvalid variables: ${known.join(', ')}`,
    { option },
  );
}

/**
 * Whether Kubernetes set the variable for a service, or Docker for a linked container. Their names
 * begin with the name of the service, which may be `kommander`. Where a person could have written
 * the same name, the value decides.
 */
export function isOfService(name: string, value: string): boolean {
  if (/_SERVICE_(?:HOST|PORT(?:_\w+)?)$/.test(name)) return true;
  if (/_PORT_\d+_(?:TCP|UDP|SCTP)(?:_(?:PROTO|PORT|ADDR|START|END))?$/.test(name)) return true;
  if (name.endsWith('_PORT')) return /^(?:tcp|udp|sctp):\/\//.test(value);
  if (name.endsWith('_NAME')) return value.startsWith('/');
  return name.includes('_ENV_');
}

/**
 * The text without surrounding blanks and quotes: shells remove them, Docker's `--env-file` does
 * not.
 */
export function plainText(text: string): string {
  const trimmed = text.trim();
  const [, , inner] = /^(["'])(.*)\1$/s.exec(trimmed) ?? [];
  return (inner ?? trimmed).trim();
}
