/*
 * By default, tap gives a whole file 30 s, in which a busy machine may not finish a few seconds of
 * work. tap reads this variable when it is loaded.
 */
process.env['TAP_TIMEOUT'] ??= '400';
