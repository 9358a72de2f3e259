/** Returns the dotted keys of these bridges, with lists and mappings as JSON if they are for `--set`. */
export function bridgeSettings(bridges: Record<string, object>, isForSet = false): Record<string, string> {
  const entries = Object.entries(bridges).flatMap(([name, settings]) =>
    Object.entries(settings)
      .filter(([, value]) => value !== undefined)
      .map(([key, value]) => [
        `bridges.${name}.${key}`,
        isForSet && typeof value === 'object' ? JSON.stringify(value) : value,
      ]),
  );
  return Object.fromEntries(entries);
}
