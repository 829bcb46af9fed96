import { isLinux } from '../../system/platform.ts';

/** The options of a test that other systems skip, for example because it reads /proc. */
export const NEEDS_LINUX = { skip: !isLinux && 'needs Linux' };
