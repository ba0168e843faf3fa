// `kommander completion`: prints the script that completes command lines in a shell.

import { Argument, type Command } from 'commander';
import { addCommand } from '../command.ts';
import { show } from '../terminal/output.ts';

const shells = ['bash', 'zsh', 'fish'] as const;

export function addCompletionCommand(program: Command): void {
  addCommand(program, {
    name: 'completion',
    summary: 'print the completion script for bash, zsh or fish',
    examples: {
      'bash; then add to ~/.bashrc: source ~/.kommander.bash':
        'kommander completion bash > ~/.kommander.bash',
      'zsh; then add to ~/.zshrc: source ~/.kommander.zsh':
        'kommander completion zsh > ~/.kommander.zsh',
      fish: 'kommander completion fish > ~/.config/fish/completions/kommander.fish',
    },
  })
    .addArgument(new Argument('<SHELL>').choices(shells))
    .action(async (shell: (typeof shells)[number], _flags: object, command: Command) => {
      const { completionScripts } = await import('./scripts.ts');
      show(command, { shell, script: completionScripts[shell](program) }, ({ script }) => script);
    });
}
