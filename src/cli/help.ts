// The layout of `--help`, and what follows the message about a wrong command line.

import { type Command, Help, type Option } from 'commander';
import { clusterHeading, isApartFromCluster, lineageOf, pathOf, treeOf } from './command.ts';

/** Call it when all commands are added. */
export function configureHelp(program: Command): void {
  for (const command of treeOf(program)) {
    command.showHelpAfterError(adviceOf(command)).configureHelp({
      visibleOptions: shownOptions,
      subcommandTerm: (each) =>
        command === program
          ? each.name()
          : new Help().subcommandTerm(each).replace(' [options]', ''),
      // The default orders the headings as they were declared.
      groupItems: (_declared, shown, headingOf) => Map.groupBy(shown, headingOf),
    });
  }
}

/** The options of a command, with `--output` and the cluster's from the commands above it. */
export function shownOptions(command: Command): Option[] {
  const isOfCluster = (option: Option): boolean => option.helpGroupHeading === clusterHeading;
  const inherited = lineageOf(command)
    .slice(1)
    .flatMap((each) => each.options)
    .filter((option) => !option.hidden && (isOfCluster(option) || option.long === '--output'))
    .filter((option) => !isOfCluster(option) || !isApartFromCluster(command));
  // The command's own options come first, then `--help`, then those that name the cluster.
  const rankOf = (option: Option): number =>
    isOfCluster(option) ? 2 : Number(option.long === '--help');
  return [...new Help().visibleOptions(command), ...inherited].sort(
    (one, other) => rankOf(one) - rankOf(other),
  );
}

function adviceOf(command: Command): string {
  const names = command.commands.map((each) => each.name());
  const flags = shownOptions(command).map((option) => option.long);
  const hasArguments = command.registeredArguments.length > 0;
  return [
    ...(names.length > 0 ? [`valid commands: ${names.join(', ')}`] : []),
    `valid options: ${flags.join(', ')}`,
    ...(hasArguments ? ['put arguments that begin with - last, after --'] : []),
    `see: ${pathOf(command)} --help`,
  ].join('; ');
}
