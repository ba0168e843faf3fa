// `kommander profiles`: checks and lists the profile file. Its help says how to write one.

import type { Command } from 'commander';
import { clientVariables } from '../../server/input/variables.ts';
import { addCommand } from '../command.ts';
import { loadProfiles, profileSample } from '../remote/profiles.ts';
import { show } from '../terminal/output.ts';
import { alignedLines } from '../terminal/table.ts';

export function addProfilesCommand(program: Command): void {
  addCommand(program, {
    name: 'profiles',
    summary: 'list the clusters in the profile file',
    description:
      `Lists the clusters in ~/.config/kommander/profiles.json, or in the file that ${clientVariables.profileFile} names:\n\n` +
      `${profileSample}\n\n` +
      'A profile may also have the files "ca", "certificate" and "key". Paths are relative to the profile file. ' +
      'The profile "default" is used when nothing else names a cluster.',
    examples: {
      'Check the file': 'kommander profiles',
      'Use a profile': 'kommander status --profile prod',
    },
  })
    .option('--names', 'as text, only their names')
    .action((flags: { names?: true }, command: Command) => {
      show(command, loadProfiles(process.env), ({ file, profiles }) => {
        if (flags.names) return profiles.map(({ name }) => `${name}\n`).join('');
        if (profiles.length === 0)
          return `no profiles in ${file}; see: kommander profiles --help\n`;
        const rows = profiles.map(({ name, urls, ...files }) => [
          name,
          urls.join(),
          Object.keys(files).join() || '-',
        ]);
        const table = alignedLines([['profile', 'url', 'credentials'], ...rows]);
        return [...table, `from ${file}`, ''].join('\n');
      });
    });
}
