// Completes short host names with the search domains of `resolv.conf`, as the system's resolver
// does. The DNS functions of Node.js do not.

import { readFile } from 'node:fs/promises';
import { errorCodeOf } from '../base/thrown.ts';

/** The rules of `resolv.conf` for short names. */
export interface SearchRules {
  readonly domains: readonly string[];
  /** Names with fewer dots are tried with the domains first. */
  readonly dotsMin: number;
  /** A name server that Node.js ignores, because its IPv6 address has a zone (`%eth0`). */
  readonly zonedServer?: string;
}

/** The highest number of search domains: Kubernetes writes no more. */
const domainsMax = 32;
/** The limit of the system's resolver. */
const dotsMinMax = 15;

/** The rules of this host, or none when it has no such file. */
export async function machineSearchRules(path = '/etc/resolv.conf'): Promise<SearchRules> {
  try {
    return searchRulesOf(await readFile(path, 'utf8'));
  } catch (error) {
    if (errorCodeOf(error) === undefined) throw error;
    return { domains: [], dotsMin: 1 };
  }
}

/**
 * Reads `search`, `domain`, `options ndots` and `nameserver`: the last line of each counts, and
 * comments begin with # or ;.
 */
export function searchRulesOf(text: string): SearchRules {
  let domains: readonly string[] = [];
  let dotsMin = 1;
  let zonedServer: string | undefined;
  for (const line of text.split('\n')) {
    const [keyword, ...words] = line
      .replace(/(?:^|\s)[#;].*/, '')
      .trim()
      .split(/\s+/);
    if (keyword === 'search') domains = words;
    else if (keyword === 'domain') domains = words.slice(0, 1);
    else if (keyword === 'nameserver' && words[0]?.includes('%')) [zonedServer] = words;
    else if (keyword === 'options') {
      const dots = /(?:^| )ndots:(\d+)/.exec(words.join(' '))?.[1];
      if (dots !== undefined) dotsMin = Math.min(Number(dots), dotsMinMax);
    }
  }
  const names = domains.map(withoutClosingDot).filter((domain) => domain !== '');
  return {
    domains: names.slice(0, domainsMax),
    dotsMin,
    ...(zonedServer !== undefined && { zonedServer }),
  };
}

/** The names to look up in turn until one exists. A name that ends with a dot is not completed. */
export function searchedNames(name: string, { domains, dotsMin }: SearchRules): readonly string[] {
  if (name.endsWith('.')) return [withoutClosingDot(name)];
  const longer = domains.map((domain) => `${name}.${domain}`);
  return name.split('.').length > dotsMin ? [name, ...longer] : [...longer, name];
}

export function withoutClosingDot(name: string): string {
  return name.replace(/\.$/, '');
}
