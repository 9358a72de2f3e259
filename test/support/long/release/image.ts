/** Returns the environment, the command and the health check that a Dockerfile gives its containers. */
export function imageOf(dockerfile: string) {
  const listOf = (instruction: string) =>
    JSON.parse(new RegExp(`^${instruction} (\\[.*\\])$`, 'm').exec(dockerfile)![1]!) as string[];
  const [, variables] = /^ENV (.*)$/m.exec(dockerfile)!;
  const [, health] = /^HEALTHCHECK[^[]*(\[.*\])$/m.exec(dockerfile)!;
  return {
    environment: Object.fromEntries(variables!.split(' ').map(entry => entry.split('='))),
    command: [...listOf('ENTRYPOINT'), ...listOf('CMD')],
    health: JSON.parse(health!) as string[],
  };
}

/** Quotes a string as one word for a shell. */
export const quoted = (word: string) => `'${word.replaceAll("'", "'\\''")}'`;
