name: Bug report
description: Something does not work as the manual says.
body:
  - type: markdown
    attributes:
      value: |
        Collect the output below before you restart anything, if you can. It names your hosts and
        addresses. To report a vulnerability, follow SECURITY.md instead.
  - type: textarea
    id: what
    attributes:
      label: What did you do, what happened, and what did you expect?
      description: A short program, or a seed of the simulator, helps most.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: "`kommander --version`, `node --version`, the operating system and the processor."
    validations:
      required: true
  - type: textarea
    id: explain
    attributes:
      label: Diagnosis
      description: "`kommander explain --output json` or `await node.explain()`, from every node."
      render: json
  - type: textarea
    id: files
    attributes:
      label: Crash reports and logs
      description: |
        Attach a zip file with the crash reports, if there are any. They are in the folder `evidence`
        of the data directory, and hold none of your data. Add the logs of all nodes, from a few
        minutes before the first symptom.
