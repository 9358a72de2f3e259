/** The rows of a file of users, as all of its formats yield them. */
import type { Scheme } from '../../../broker/auth/foreign-hashes.js';
import { ShoalError } from '../../../common/base/errors.js';

export interface UserRow {
  /** The place in the file, such as `line 3`. */
  readonly place: string;
  readonly name: string;
  /** The hash, or the password. */
  readonly secret: string;
  readonly salt: Buffer;
  /** Empty if the row names none. */
  readonly tenant: string;
  readonly isSuperuser: boolean;
  /** The reason why the row cannot be read. */
  readonly fault?: string | undefined;
  /** The reason why a good row cannot become a stored user. The others are imported, with a warning. */
  readonly leftOut?: string | undefined;
}

export interface UserFile {
  readonly rows: readonly UserRow[];
  /** The part of the scheme that the file states. */
  readonly scheme?: Scheme | undefined;
  readonly warnings: readonly string[];
}

export const RULES_LEFT_OUT = 'The access rules are not imported: set them with "shoalmq acl set".';

export function fileError(message: string): ShoalError {
  return new ShoalError('SHOAL_AUTH_FILE', message, {
    remedy:
      'Nothing was imported. Correct that, and import the file again; "shoalmq users import --help" has examples.',
  });
}
