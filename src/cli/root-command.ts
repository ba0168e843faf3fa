// The command `kommander` itself, without the commands below it: its own options and examples.

import { Command, Option } from 'commander';
import { releaseVersion } from '../base/release.ts';
import { examplesText, withChoices } from './command.ts';
import { withHint } from './terminal/failure.ts';
import { isJson, printError } from './terminal/output.ts';

export function rootCommand(): Command {
  const program = new Command('kommander');
  const examples = examplesText({
    'Try a cluster on this host': 'kommander demo',
    'Ask the first of these nodes that answers': 'kommander status --url a:7101,b:7101,c:7101',
    'See the options and examples of a command': 'kommander members replace --help',
  });
  return program
    .description(
      'Distributed consensus for Node.js: runs and looks after replicated services and a key-value store.',
    )
    .version(releaseVersion, '-V, --version', 'print the version')
    .addOption(
      withChoices(new Option('--output <FORMAT>', 'format of results and errors'), [
        'text',
        'json',
      ]),
    )
    .helpOption('-h, --help', 'show this help')
    .helpCommand(false)
    .addHelpText('after', examples)
    .configureOutput({
      writeErr: (text) => {
        if (!isJson(program)) printError(withHint(text));
      },
    })
    .exitOverride();
}
