// The environment variables of commands that ask a cluster.

/** `serve` accepts and ignores them, so that one environment serves a node and the commands beside it. */
export const clientVariables = {
  url: 'KOMMANDER_URL',
  profile: 'KOMMANDER_PROFILE',
  profileFile: 'KOMMANDER_PROFILE_FILE',
} as const;

/** Also an option of `serve`. */
export const tokenVariable = 'KOMMANDER_HTTP_TOKEN';

export type Environment = Readonly<Record<string, string | undefined>>;
