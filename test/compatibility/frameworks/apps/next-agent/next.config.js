module.exports = { output: 'standalone', serverExternalPackages: process.env.BUNDLE_AGENT ? [] : ['quorate-cluster'] };
