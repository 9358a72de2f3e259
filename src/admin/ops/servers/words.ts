/** The sentence about a failing source that the alarm, the commands and the dashboard share. */

export interface SourceFailure {
  /** The source's name, such as `auth.login[0] (http)`. */
  readonly source: string;
  readonly reason: string;
  readonly nodes?: readonly string[] | undefined;
}

export function failureText({ source, reason, nodes }: SourceFailure): string {
  const where = nodes === undefined ? '' : ` on ${nodes.join(', ')}`;
  return `The server of ${source} cannot be used${where}: ${reason.replace(/\.$/, '')}.`;
}

export function mildFailureText({ source, reason }: SourceFailure): string {
  return `A request to the server of ${source} has failed: ${reason.replace(/\.$/, '')}.`;
}
