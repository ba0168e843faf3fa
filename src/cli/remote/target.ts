// Which cluster a command asks, and with which credentials. A flag wins over a variable, and a
// variable over the profile `default`. The credentials of a profile go only to its addresses, and
// the token of the environment never goes with a profile.

import type { Command } from 'commander';
import { isKommanderError } from '../../base/errors.ts';
import { defaultUrl, nodeUrls } from '../../server/input/urls.ts';
import { clientVariables, type Environment, plainText } from '../../server/input/variables.ts';
import { note } from '../terminal/output.ts';
import { type CredentialFlags, type Credentials, credentialsOf } from './http-client.ts';
import { badProfile, loadProfiles, type Profile } from './profiles.ts';

/** Nodes of one cluster. */
export interface Target {
  /** What `postOnce` adds to the monotonic clock to get the cluster's time. */
  clockOffsetMs?: number;
  /** At least one. */
  readonly urls: readonly string[];
  readonly credentials: Credentials;
  /** The profile from which the addresses and credentials come. */
  readonly profile?: string;
  /** The one of `urls` that answered last. It is asked first. */
  preferredUrl?: string | undefined;
}

interface ClusterFlags extends CredentialFlags {
  readonly url?: string;
  readonly profile?: string;
}

/** The cluster of a command from `addClusterCommand`. @throws INVALID_OPTION */
export function targetOf(command: Command): Target {
  const target =
    namedTargetOf(command) ?? targetAt(defaultUrl, credentialsOf(command.optsWithGlobals()));
  for (const warning of target.credentials.warnings ?? []) note(command, `warning: ${warning}`);
  return target;
}

/** Undefined when no flag, variable or profile names a cluster. @throws INVALID_OPTION */
export function namedTargetOf(command: Command): Target | undefined {
  const flags = command.optsWithGlobals<ClusterFlags>();
  const urls = givenUrls(flags, process.env);
  const profile = chosenProfile(flags, urls, process.env);
  if (profile === undefined) return urls && { urls, credentials: credentialsOf(flags) };
  try {
    const credentials = credentialsOf({ ...profile, ...flags }, {});
    return { urls: urls ?? profile.urls, credentials, profile: profile.name };
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    throw badProfile(`with profile "${profile.name}": ${error.message}`);
  }
}

/** Exactly one node. */
export function targetAt(url: string, credentials: Credentials = {}): Target {
  return { urls: [url], credentials };
}

function givenUrls(flags: ClusterFlags, environment: Environment): string[] | undefined {
  if (flags.url !== undefined) return nodeUrls(flags.url, '--url');
  const text = environment[clientVariables.url];
  if (text === undefined || flags.profile !== undefined) return undefined;
  return nodeUrls(plainText(text), clientVariables.url);
}

function chosenProfile(
  flags: ClusterFlags,
  urls: readonly string[] | undefined,
  environment: Environment,
): Profile | undefined {
  const variable = environment[clientVariables.profile];
  const name = flags.profile ?? (variable && plainText(variable));
  if (name === undefined && urls !== undefined) return undefined;
  const { file, profiles } = loadProfiles(environment);
  const profile = profiles.find((each) => each.name === (name ?? 'default'));
  if (name === undefined) return profile;
  const origin = flags.profile === undefined ? clientVariables.profile : '--profile';
  if (profile === undefined) {
    const names = profiles.map((each) => each.name).join(', ');
    const advice = names === '' ? 'see: kommander profiles --help' : `it has ${names}`;
    throw badProfile(`${origin}: there is no profile "${name}" in ${file}; ${advice}`);
  }
  // A profile's credentials go only to its own addresses. For any other address, `--url` overrides
  // a profile that the environment names; every other combination is an error.
  const urlOutsideProfile = urls?.find((url) => !profile.urls.includes(url));
  if (urlOutsideProfile === undefined) return profile;
  const hasUrlFlag = flags.url !== undefined;
  if (hasUrlFlag && flags.profile === undefined) return undefined;
  throw badProfile(
    `${urlOutsideProfile} is not an address of profile "${name}" (${profile.urls.join(', ')}), so its credentials are not sent there: ` +
      `add it to ${file}, or give only one of ${origin} and ${hasUrlFlag ? '--url' : clientVariables.url}`,
  );
}
