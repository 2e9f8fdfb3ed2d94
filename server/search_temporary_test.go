package server

import "testing"

func TestDroppingATemporaryIndexDeletesItsDocuments(t *testing.T) {
	t.Parallel()
	runExchanges(start(t).dial(), `
		HSET doc:1 n 1 -> :1
		HSET other n 1 -> :1
		FT.CREATE lasting TEMPORARY -1 SCHEMA n NUMERIC -> +OK
		FT.DROPINDEX lasting -> +OK
		FT.CREATE docs PREFIX 1 doc: TEMPORARY 9223372036854775807 SCHEMA n NUMERIC -> +OK
		FT.ALTER docs SCHEMA ADD m TAG -> +OK
		FT.SEARCH docs * NOCONTENT -> *2 :1 doc:1
		MULTI -> +OK
		FT.DROPINDEX docs -> +QUEUED
		HSET doc:2 n 2 -> -ERR this command cannot follow FT.DROPINDEX…
		DISCARD -> +OK
		ACL SETUSER limited on nopass +@all %R~* ~mine:* -> +OK
		AUTH limited x -> +OK
		FT.CREATE all TEMPORARY 1 SCHEMA n NUMERIC -> -NOPERM TEMPORARY needs permission…
		FT.CREATE mine PREFIX 1 mine: TEMPORARY 3600 SCHEMA n NUMERIC -> +OK
		FT.DROPINDEX docs -> -NOPERM dropping a temporary index needs permission…
		ACL SETUSER reader on nopass ~* +@read +@search -@dangerous +auth (~mine:* +del) -> +OK
		AUTH reader x -> +OK
		FT.CREATE all TEMPORARY 1 SCHEMA n NUMERIC -> -NOPERM TEMPORARY deletes…
		FT.CREATE own PREFIX 1 mine: TEMPORARY 3600 SCHEMA n NUMERIC -> +OK
		AUTH default x -> +OK
		FT.DROPINDEX docs -> +OK
		KEYS * -> *1 other`)
}
