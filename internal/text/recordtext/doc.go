// Package recordtext turns records into text and text into records.
//
// # Format strings
//
// A format string is kcat's: text with tokens, parsed by [Parse]. The same
// string writes records ([Format.Append]) and reads them ([Format.NewReader]),
// so what one consumer printed another producer takes.
//
//	%t topic          %p partition      %o offset        %T timestamp, ms
//	%k key            %K key length     %s value         %S value length
//	%h headers a=b,c=d                  %R value length, 4 bytes big-endian
//	%% a per cent sign
//	\n \r \t \\ \0    \xNN a byte in hexadecimal         \NNN in octal
//
// A length is −1 for null. When reading, a field ends at the text that follows it in the format.
// If its length came before it, it ends after that many bytes. The text at the end of the format
// ends the record.
//
// # Files
//
// A file becomes records whose key is the file's path, relative and with
// slashes. Its content is split at '\n' and every piece is one value, so that
// joining the values with '\n' in the order of their offsets gives the file
// back, byte for byte, in any language:
//
//	file         values
//	"a\nb\n"     "a" "b" ""     (what follows the last line's end is empty)
//	"a\nb"       "a" "b"
//	"\n"         "" ""
//	""           ""             (an empty file is one empty value)
//
// So n line ends make n+1 records, and every file has at least one. No byte has a special meaning:
// carriage returns, NULs and invalid UTF-8 are kept.
//
// Two headers are added, which a reader may ignore. A file's first record has [BeginHeader]. Its last
// one has [EndHeader], with the size and the CRC-32C of the file. With them, [Builder] starts a file
// again if it was sent twice, and notices if a file is not complete.
//
// The package starts no goroutines. It needs as much memory as the limits that callers pass allow, and
// a few hundred bytes for each file that a Builder has seen.
package recordtext
