/** The version of settings that are not stored (records/versions.ts). The dashboard loads this file too. */
export const NO_VERSION = 'none';
